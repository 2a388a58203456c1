"""Copies frames between two new TAP devices with a delay, until standard input closes: `delay.py SECONDS ONE OTHER`.

Many kernels lack `netem`.
"""

import errno
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x2, 0x1000, 0x4000
# With these offloads, one read returns up to 64 KiB of a TCP stream.
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
FRAME_LIMIT_BYTES = 66_000
# Further frames are dropped, as by a router.
MAX_FRAMES_IN_FLIGHT = 4096


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI | IFF_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
    return device


def forward(delay_s: float, one: int, other: int) -> None:
    in_flight: deque[tuple[float, int, bytes]] = deque()
    while True:
        wait_s = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        for source in select.select([sys.stdin.fileno(), one, other], [], [], wait_s)[0]:
            if source not in (one, other):
                return
            frame = os.read(source, FRAME_LIMIT_BYTES)
            if len(in_flight) < MAX_FRAMES_IN_FLIGHT:
                in_flight.append((time.monotonic() + delay_s, other if source == one else one, frame))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, destination, frame = in_flight.popleft()
            try:
                os.write(destination, frame)
            except OSError as error:
                # A device that is not up yet loses its frames.
                if error.errno != errno.EIO:
                    raise


if __name__ == "__main__":
    devices = open_device(sys.argv[2]), open_device(sys.argv[3])
    print("ready", flush=True)
    forward(float(sys.argv[1]), *devices)
