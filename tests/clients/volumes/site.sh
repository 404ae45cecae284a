# shellcheck shell=bash
# shellcheck disable=SC2029 # The commands for ssh are meant to expand here.
# The application and the bucket of tests/tests/it/runbook/site_loss.rs. That test sources this file in a shell beside the machines.

s3() {
    AWS_ACCESS_KEY_ID=KEY_ID AWS_SECRET_ACCESS_KEY=$(cat bucket-secret) AWS_EC2_METADATA_DISABLED=true \
        aws --endpoint-url http://127.0.0.1:9000 --region us-east-1 s3api "$@" --bucket backups
}

# start_bucket MINIO
start_bucket() {
    echo the-secret-of-the-bucket >bucket-secret
    MINIO_ROOT_USER=KEY_ID MINIO_ROOT_PASSWORD=$(cat bucket-secret) MINIO_UPDATE=off MINIO_BROWSER=off \
        setpriv --pdeathsig KILL "$1" server --quiet --address :9000 minio >minio.log 2>&1 &
    until s3 create-bucket --object-lock-enabled-for-bucket; do sleep 1; done
    s3 put-object-lock-configuration --object-lock-configuration 'ObjectLockEnabled=Enabled,Rule={DefaultRetention={Mode=COMPLIANCE,Days=1}}'
}

list_bucket() {
    s3 list-object-versions --query '[Versions, DeleteMarkers][].[Key, VersionId]' --output text
}

# One image has Debian's PostgreSQL, and a web server whose two pages add a row and list the rows.
build_image() {
    local bin programs
    bin=$(echo /usr/lib/postgresql/*/bin)
    programs=("$bin"/{postgres,initdb,psql} "${bin%bin}"lib/{plpgsql,dict_snowball}.so)
    mkdir -p image/{bin,etc,data,www/cgi-bin,tmp,var/run/postgresql}
    echo postgres:x:70:70::/tmp:/bin/sh >image/etc/passwd
    cp /bin/busybox image/bin
    chroot image /bin/busybox --install -s /bin
    ldd "${programs[@]}" | grep -oP '\s\K/lib\S*\.so\S*' | sort -u |
        xargs cp -rL --parents -t image "${programs[@]}" /usr/share/postgresql /usr/share/zoneinfo/UTC
    cat >image/www/cgi-bin/add <<'END'
#!/bin/sh
echo; psql -h db -qtA -c 'create table if not exists rows (n serial)' -c 'insert into rows default values returning n' 2>/dev/null
END
    cat >image/www/cgi-bin/rows <<'END'
#!/bin/sh
echo; psql -h db -qtA -c 'select n from rows'
END
    cat >image/bin/database <<'END'
#!/bin/sh
[ -e /data/pg/PG_VERSION ] || { initdb /data/pg && echo 'host all all all trust' >>/data/pg/pg_hba.conf; }
exec postgres -D /data/pg -c jit=off -c listen_addresses='*'
END
    chmod -R a+rx image
    chmod 1777 image/{tmp,data,var/run/postgresql}
    tar -C image -c . | ssh root@10.0.0.4 "docker import --change 'ENV PATH=$bin:/bin' --change 'USER 70' - shop:1"
}

start_shop() {
    local image
    tar c quorate deploy | ssh root@10.0.0.4 "tar x && deploy/install agent"
    ssh root@10.0.0.4 "$(./quorate token create)"
    build_image
    ssh root@10.0.0.4 'cat >access-key' <access-key
    image=$(ssh root@10.0.0.4 '. ./access-key && quorate image push shop:1')
    cat >compose.yaml <<END
name: shop
services:
  db: {image: "$image", command: [database], stop_signal: SIGINT, volumes: ["data:/data"]}
  web: {image: "$image", command: [httpd, -f, -p, "8080", -h, /www], init: true, ports: ["80:8080"]}
volumes:
  data: {labels: {quorate.backup.pause-limit: "120"}}
END
    ./quorate up
    until add_row; do sleep 1; done
}

add_row() {
    curl --silent --max-time 150 http://10.0.0.4/cgi-bin/add | grep -x '[0-9]\+' >>acknowledged
}

start_load() {
    : >failed
    while [ ! -e stop ] && kill -0 $$; do
        add_row || date >>failed
        sleep 0.1
    done >/dev/null 2>&1 &
    load=$!
}

stop_load() {
    touch stop
    wait "$load"
}

# Waits for more rows, and notes all that were acknowledged. The next backup must have them.
note_rows() {
    local count
    count=$(wc -l <acknowledged)
    until [ "$(wc -l <acknowledged)" -gt $((count + 20)) ]; do sleep 1; done
    sort acknowledged >wanted
}

# check_rows ADDRESS
check_rows() {
    until curl --silent --max-time 10 "http://$1/cgi-bin/rows" | grep -x '[0-9]\+' >found; do sleep 1; done
    echo "$1 has $(wc -l <found) rows, and $(wc -l <wanted) were acknowledged before the backup"
    [ -z "$(sort found | comm -23 wanted -)" ]
}

wait_until_off_site() {
    while ./quorate volume backups shop_data --output json | grep '"offSite": *false'; do sleep 1; done
}

# Runs a `quorate` command in the drill on the spare machine.
drill() {
    ssh root@10.0.0.9 ". /var/lib/quorate/server/first-access-key && quorate $*"
}
