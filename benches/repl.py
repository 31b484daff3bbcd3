"""Measures how long `runi repl` needs for its prompt, and for the result of a line. The goal for the prompt is 50 ms.

    python3 benches/repl.py RUNI [ARGUMENT...]

The arguments are those of `runi repl`, such as `-C DIRECTORY` or a file.
"""

import os
import pty
import select
import statistics
import sys
import tempfile
import time

TIMEOUT_SECONDS = 30


def read_until(fd, text):
    seen = b""
    while text not in seen:
        if not select.select([fd], [], [], TIMEOUT_SECONDS)[0]:
            sys.exit(f"the shell has not printed {text!r}, only {seen!r}")
        seen += os.read(fd, 65536)


def measure(runi, arguments, state):
    start = time.perf_counter()
    pid, fd = pty.fork()
    if pid == 0:
        os.execve(runi, [runi, "repl", *arguments], {**os.environ, "TERM": "xterm", "XDG_STATE_HOME": state})
    read_until(fd, b"runi> ")
    prompt = time.perf_counter()
    os.write(fd, b"select 'ans' || 'wer' as x;\r")
    read_until(fd, b"answer")
    result = time.perf_counter()
    os.close(fd)
    os.waitpid(pid, 0)
    return prompt - start, result - start


with tempfile.TemporaryDirectory() as state:
    times = [measure(sys.argv[1], sys.argv[2:], state) for _ in range(11)]
for name, seconds in zip(("prompt", "first result"), zip(*times)):
    print(f"{name}: {statistics.median(seconds) * 1000:.0f} ms")
