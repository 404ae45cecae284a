"""Moving in from Docker Compose: its data, its everyday commands, domains, and an edited directory."""

import json
import pathlib

from common import COMPOSE, IMAGE, QUORATE, get, run, until, write

FILE = """
name: my_shop
x-base: &base {image: IMAGE, init: true, restart: always, command: sh -c 'echo started; exec httpd -f -h /www'}
services:
  web:
    <<: *base
    volumes: ["./www:/www"]
    x-quorate: {host: shop.test, tls: false, port: 80}
  blog:
    <<: *base
    environment: {RELEASE: first}
    volumes: ["./blog:/www:ro"]
    labels:
      traefik.http.routers.blog.rule: Host(`blog.test`)
      traefik.http.services.blog.loadbalancer.server.port: 80
  db: {<<: *base, volumes: ["data:/www"]}
volumes: {data: {}}
""".replace("IMAGE", IMAGE)


def quorate(line, code=0):
    return run(QUORATE, *line.split(), code=code)


def counts():
    return {it["name"]: it["runningCount"] for it in json.loads(quorate("ps -o json"))["services"]}


write("compose.yaml", FILE)
write("www/index.html", "one")
write("blog/index.html", "blog")
run(COMPOSE, "up", "-d", "db")
run(COMPOSE, "exec", "-T", "db", "sh", "-c", "echo row >/www/rows")
assert "docker compose stop" in quorate("up", code=2)
run(COMPOSE, "stop")
assert "my_shop_data would be left behind" in quorate("up", code=2)
run(COMPOSE, "cp", "db:/www", "old")
FILE = FILE.replace("{data: {}}", "{data: {x-quorate: {from: ./old}}}")
write("compose.yaml", FILE)
quorate("up db")
assert counts() == {"db": 1}
assert quorate("exec db cat /www/rows") == "row"

assert "web is at http://shop.test" in quorate("up -d --wait")
until(lambda: [get("http://127.0.0.1", it) for it in ["shop.test", "blog.test"]], ["one", "blog"])
write("www/index.html", "two")
quorate("up")
until(lambda: get("http://127.0.0.1", "shop.test"), "two")

until(lambda: all(f"{it} | started" in quorate("logs") for it in ["web", "blog", "db"]), True)
assert "web |" not in quorate("logs db")
assert quorate("exec --user 33 db id -u") == "33"
assert quorate("exec my-shop-db --container db -- id -u") == "0"
assert quorate("run --rm db cat /www/rows") == "row"
run(QUORATE, "run", "-e", "CODE=7", "blog", "sh", "-c", "exit $CODE", code=7)

quorate("cp blog db:/www")
quorate("cp blog/index.html db:/outside")
quorate("cp db:/www back")
quorate("cp db:/outside back")
assert [pathlib.Path("back", it).read_text() for it in ["blog/index.html", "outside"]] == ["blog", "blog"]
quorate("cp db:/missing back", code=1)
quorate("restart db")
quorate("exec db ls /outside", code=1)

write("compose.yaml", FILE.replace("first", "second"))
quorate("up --scale blog=2")
assert counts()["blog"] == 2 and "RELEASE=second" in quorate("exec blog env")
quorate("rollback")
assert "RELEASE=first" in quorate("exec blog env")
assert "rollback to" in quorate("project history") and "my_shop" in quorate("project ls")
assert "--scale" in quorate("stop db", code=2) and "--pull always" in quorate("pull", code=2)

assert "--yes" in quorate("down -v", code=1)
quorate("down -v --yes")
assert [it["source"] for it in json.loads(quorate("ps -o json"))["volumes"]] == ["./www"]
