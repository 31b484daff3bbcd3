#!/usr/bin/env python3
"""Runs a command and writes its time, memory and I/O to a file: measured.py RESULT COMMAND…

This is a separate process, because the peak memory of a child includes that of its parent at the start, and run.py needs much memory to
compare outputs.
"""

import json
import os
import subprocess
import sys
import time


def transferred():
    """The bytes that this process and its finished children have read and written, including cached ones. Only Linux counts them."""
    if sys.platform != "linux":
        return {"read": 0, "written": 0}
    with open("/proc/self/io") as file:
        counters = dict(line.split(":") for line in file)
    return {"read": int(counters["rchar"]), "written": int(counters["wchar"])}


def transferred_since(before):
    return {name: total - before[name] for name, total in transferred().items()}


def main():
    result, *command = sys.argv[1:]
    before = transferred()
    start = time.perf_counter()
    process = subprocess.Popen(command)
    _, status, usage = os.wait4(process.pid, 0)
    wall = time.perf_counter() - start
    cost = {"wall": wall, "cpu": usage.ru_utime + usage.ru_stime, "rss": usage.ru_maxrss / 1024} | transferred_since(before)
    with open(result, "w") as file:
        json.dump(cost, file)
    sys.exit(os.waitstatus_to_exitcode(status) & 0xFF)


if __name__ == "__main__":
    main()
