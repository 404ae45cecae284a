"""A relay that makes an older engine answer as Docker 29 with the containerd store does. Usage: docker_29.py SOCKET

That engine gives every tag a repository digest, and reports a pull of any image that a build has used as its base. The relay prints
each pull that it is asked for.
"""

import asyncio
import contextlib
import json
import re
import sys

ENGINE = "/run/docker.sock"


def as_docker_29(path: str, answer: dict) -> dict:
    if path == "/info":
        return answer | {"ServerVersion": "29.9.3", "Driver": "overlayfs", "DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}
    if path == "/version":
        return answer | {"Version": "29.9.3", "ApiVersion": "1.53"}
    names = [tag.rpartition(":")[0] for tag in answer.get("RepoTags", [])]
    digests = [f"{name}@{answer['Id']}" for name in names]
    return answer | {"RepoDigests": digests, "Identity": {"Pull": [{"Repository": f"docker.io/{name}"} for name in names]}}


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    line, _, headers = (await reader.readuntil(b"\r\n\r\n")).decode().partition("\r\n")
    method, target, _ = line.split()
    target = re.sub(r"^/v[0-9.]+/", "/", target)
    path = target.partition("?")[0]
    if path == "/images/create":
        print(target, flush=True)
    from_engine, to_engine = await asyncio.open_unix_connection(ENGINE)
    if re.fullmatch(r"/info|/version|/images/.+/json", path):
        to_engine.write(f"{method} {target} HTTP/1.0\r\n\r\n".encode())
        head, _, body = (await from_engine.read()).decode().partition("\r\n\r\n")
        status = head.splitlines()[0]
        writer.write(f"{status}\r\nContent-Type: application/json\r\n\r\n{json.dumps(as_docker_29(path, json.loads(body)))}".encode())
        writer.close()
        to_engine.close()
    else:
        to_engine.write(f"{method} {target} HTTP/1.1\r\nConnection: close\r\n{headers}".encode())
        await asyncio.gather(copy(reader, to_engine), copy(from_engine, writer))


async def serve() -> None:
    await (await asyncio.start_unix_server(relay, sys.argv[1])).serve_forever()


asyncio.run(serve())
