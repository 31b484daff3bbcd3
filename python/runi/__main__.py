"""`python -m runi` is the program `runi`, also if its directory is not on the path."""

import os
import sys

from ._process import program

if __name__ == "__main__":
    os.execv(program(), ["runi", *sys.argv[1:]])
