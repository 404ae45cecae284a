"""`quorate launch`: a directory, changes under load, mistakes, and an image with a volume."""

import json
import subprocess
import threading
import time

import boto3
from common import IMAGE, QUORATE, get, run, until, write


def launch(*words, code=0):
    return run(QUORATE, "launch", "--timeout=120", *words, code=code)


def load():
    while not ended.wait(0.05):
        answers.add(get("http://127.0.0.1", host))


write("site/Dockerfile", f'FROM {IMAGE}\nEXPOSE 9000\nSTOPSIGNAL SIGKILL\nCMD echo $WORD | tee /ok >/index.html; exec httpd -f -p $PORT -h /')
host = launch("./site", "-e", "WORD=one").removeprefix("http://")
assert run(QUORATE, "exec", "site", "--", "sh", "-c", f"echo -e 'GET / HTTP/1.0\\r\\nHost: {host}\\r\\n\\r' >/get; (cat /get; sleep 2) | nc {host} 80").endswith("one")
assert "--network-of" in run(QUORATE, "task", "run", "default-site", code=1)
assert run(QUORATE, "task", "run", "default-site", "--network-of=site", "--attach", "--", "echo", "migrated") == "migrated"
assert '"deploys": false' in launch("./site", "-e", "WORD=one", "-o", "json")
answers, ended = set(), threading.Event()
threading.Thread(target=load, daemon=True).start()
for word, path in [("two", "/"), ("three", "/ok"), ("four", "/ok")]:
    launch("./site", "-e", f"WORD={word}", "--health-path", path)
    assert get("http://127.0.0.1", host) == word
assert "does not answer yet" in run(QUORATE, "launch", "./site", "--health-path=/missing", "--timeout=40", code=4)
assert "exited with code 3\n  | broken" in launch("./site", "--health-path=/ok", "--", "sh", "-c", "echo broken; exit 3", code=1)
launch("./site", "-e", "WORD=five", "--reset", "--health-path=/ok")
time.sleep(0.5)
ended.set()
assert answers == {"one", "two", "three", "four", "five"}, answers

command = ["--", "sh", "-c", "echo -n x >>/data/index.html; exec httpd -f -h /data"]
assert launch(IMAGE, "--volume=/data", "--tls", "--host=a.test", *command) == "https://a.test"
assert launch(IMAGE, "--host=b.test", *command) == "https://b.test"
assert launch(IMAGE, "--tls=false", *command) == "http://b.test"
assert get("http://127.0.0.1", "b.test") == "xxx", "the volume stays without its flag"
assert "already leads" in launch(IMAGE, "--name=other", "--host=b.test", code=1)
assert "CannotPullContainerError" in launch("127.0.0.1:1/missing", code=1)

write("store/Dockerfile", f"FROM {IMAGE}\nVOLUME /data/\nSTOPSIGNAL SIGKILL\nCMD exec httpd -f -h /data")
run("docker", "build", "--tag=quorate-test/store", "store")
write("compose.yaml", "name: unread\nservices: {store: {image: quorate-test/store}}")
without_engine = ["env", "DOCKER_HOST=unix:///missing", QUORATE]
for words in [["up"], ["launch", "quorate-test/store", "--name=two", "--count=2"], ["launch", "quorate-test/store"]]:
    assert "the image keeps data in /data" in run(*without_engine, *words, code=1)
run(*without_engine, "launch", "quorate-test/store", "--volume=/data")
run(QUORATE, "up")


def deletion(instance):
    words = [QUORATE, "volume", "delete", volume, "--instance", instance]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    return done.stderr


# Both agents see the volume in their one engine.
volume = json.loads(run(QUORATE, "volume", "ls", "-o", "json"))["volumes"][0]["name"]
instances = boto3.client("ecs").list_container_instances()["containerInstanceArns"]
until(lambda: all("current copy" in deletion(it) for it in instances), True)
assert "OLD" not in run(QUORATE, "volume", "ls")
