"""The S3 server of moto, with atomic conditional writes.

moto checks `If-None-Match` and then stores the object, without a lock. So it can accept the same commit of a table from two writers, which
S3 never does.
"""

import threading

from moto.s3.responses import S3Response
from moto.server import main

LOCK, PUT = threading.Lock(), S3Response.put_object


def put_object(self):
    with LOCK:
        return PUT(self)


if __name__ == "__main__":
    S3Response.put_object = put_object
    main()
