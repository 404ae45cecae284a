#!/bin/bash
# Prepares Docker on a machine of the experiment `application`. The images are made of Debian's programs, so no registry is needed.
set -euo pipefail

mkdir -p /etc/docker busybox/bin redis/data
echo '{"live-restore": true}' >/etc/docker/daemon.json
systemctl restart docker

cp /bin/busybox busybox/bin
busybox --list | grep -vx busybox | xargs -I NAME ln -s busybox busybox/bin/NAME
for file in /usr/bin/redis-{server,cli} $(ldd /usr/bin/redis-{server,cli} | grep -o '/[^ ]*\.so[^ ]*'); do
    install -D "$file" "redis$file"
done
for image in busybox redis; do
    tar -C "$image" -c . | docker import - "$image"
done
