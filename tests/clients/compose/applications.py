"""Takes one application through the same steps under Docker Compose and under `quorate up`: applications.py FOLDER

Each answers with its GREETING and its number of rows, and /add adds a row.
"""

import os
import shutil
import sys

from common import COMPOSE, HERE, IMAGE, QUORATE, get, run, until, write

URL = "http://127.0.0.1:8080"
# The files of this machine's Debian packages, and the rest of the Dockerfile.
IMAGES = {
    "php": ("/usr/bin/php /etc/php /usr/lib/php /usr/share/zoneinfo/UTC", "WORKDIR /var/www/html\nCMD exec php -S 0.0.0.0:80"),
    "mariadb": ("/usr/sbin/mariadbd /usr/share/mysql/english", (
        "VOLUME /var/lib/mysql\nCMD set -- mariadbd --user=root --skip-grant-tables --socket=/tmp/s --innodb-log-file-size=8M; $@ --bootstrap; exec $@"
    )),
    "nginx": ("/usr/sbin/nginx /var/lib/nginx", "CMD exec nginx -e stderr -g 'daemon off;'"),
    "redis": ("/usr/bin/redis-server /usr/bin/redis-cli", "VOLUME /data\nWORKDIR /data\nHEALTHCHECK --interval=1s CMD redis-cli ping"),
    "python": ("/usr/bin/python3 /usr/lib/python3.11 /usr/lib/postgresql/15/bin/psql /usr/bin/redis-cli", ""),
    "postgres": ("/usr/lib/postgresql/15/bin /usr/lib/postgresql/15/lib/plpgsql.so /usr/lib/postgresql/15/lib/dict_snowball.so /usr/share/postgresql/15 /usr/share/zoneinfo/UTC", (
        "ENV PGDATA=/var/lib/postgresql/data\nSTOPSIGNAL SIGINT\nCMD chown postgres $PGDATA; exec su -s /bin/sh -p postgres -c '"
        "[ -e $PGDATA/base ] || { initdb --no-sync && echo host all all all trust >$PGDATA/pg_hba.conf; }; exec postgres -h 0.0.0.0 -k /tmp'"
    )),
}
APPLICATIONS = {"php": ["php", "mariadb"], "shop": ["nginx", "python", "postgres", "redis"], "worker": ["redis"]}


def build(name):
    files, rest = IMAGES[name]
    libraries = f"find -L {files} -type f '(' -name '*.so' -o -path '*bin/*' ')' | xargs ldd 2>/dev/null | grep -o '/[^ ]* ' | sort -u"
    write("image/Dockerfile", f"FROM {IMAGE}\nADD files.tar /\nENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/bin\n{rest}")
    run("sh", "-c", f"tar chf image/files.tar --hard-dereference --exclude='config-*' --exclude=test --exclude=man /etc/passwd /etc/group {files} $({libraries}) --no-recursion /tmp")
    run("docker", "build", "-t", f"debian-{name}", "image")


def containers():
    """The application's running containers. An agent starts others at times of its own, such as the keepers of volumes."""
    labels = ["org.quorate.task-id", "com.docker.compose.service"]
    return {found for label in labels for found in run("docker", "ps", "-qf", f"label={label}").split()}


def steps(tool, up):
    write(".env", "GREETING=hello\n")
    run(tool, *up)
    until(lambda: get(URL), "hello 0")
    get(f"{URL}/add")
    until(lambda: get(URL), "hello 1")

    everything, store = containers(), run("docker", "ps", "-qf", "label=role=store")
    assert store in everything
    run(tool, *up)
    assert containers() <= everything, "a second `up` starts no container: " + run("docker", "ps")
    write(".env", "GREETING=again\n")
    run(tool, *up)
    until(lambda: get(URL), "again 1")
    assert run("docker", "ps", "-qf", "label=role=store") == store

    # The engine does not restart what `docker kill` has ended.
    os.kill(int(run("docker", "inspect", "-f", "{{.State.Pid}}", store)), 9)
    until(lambda: get(URL), "again 1")

    run(tool, "down")
    until(lambda: get(URL).startswith("failed"), True)
    run(tool, *up)
    until(lambda: get(URL), "again 1")
    run(tool, "down")


for image in APPLICATIONS[sys.argv[1]]:
    build(image)
top = os.getcwd()
for folder, tool, up in [("ours", QUORATE, ["up", "--timeout=150"]), ("theirs", COMPOSE, ["up", "-d"])]:
    os.chdir(shutil.copytree(HERE / sys.argv[1], f"{top}/{folder}"))
    steps(tool, up)
