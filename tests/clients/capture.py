"""Writes every frame of this machine's eth0 to the file that is named, until it is killed."""

import socket
import sys

ETH_P_ALL = 3

frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
frames.bind(("eth0", 0))
with open(sys.argv[1], "wb", buffering=0) as capture:
    while True:
        capture.write(frames.recv(1 << 17))
