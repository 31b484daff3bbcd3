"""A bucket in each kind of object store, accessed with the vendor's SDK."""

import base64
import json
import urllib.parse

import boto3

from support.proxies import Proxy, Request
from support.servers import S3_ACCESS_KEY, S3_SECRET_KEY

# A request that is stuck must not be sent again after a while, because that would hide it.
TIMEOUT = "1h"


def without_state(keys):
    """Leaves out the objects in which Runi stores the state of datasets."""
    return [key for key in keys if "_runi" not in key.split("/")]


class S3:
    address = "s3://bucket"

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.settings = {
            "AWS_ENDPOINT_URL": endpoint,
            "AWS_ACCESS_KEY_ID": S3_ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": S3_SECRET_KEY,
            "AWS_ALLOW_HTTP": "true",
            "AWS_TIMEOUT": TIMEOUT,
        }
        # Runi has a default for the region, but `deltalake` would look for it.
        self.reader = self.settings | {"AWS_REGION": "us-east-1"}
        self.client = boto3.client(
            "s3",
            endpoint_url=endpoint,
            region_name="us-east-1",
            aws_access_key_id=S3_ACCESS_KEY,
            aws_secret_access_key=S3_SECRET_KEY,
        )
        self.create()

    def create(self):
        self.client.create_bucket(Bucket="bucket")

    def all_keys(self, prefix):
        return [
            found["Key"]
            for found in self.client.list_objects_v2(
                Bucket="bucket", Prefix=prefix
            ).get("Contents", [])
        ]

    def keys(self, prefix):
        return without_state(self.all_keys(prefix))

    def get(self, key):
        return self.client.get_object(Bucket="bucket", Key=key)["Body"].read()

    def put(self, key, data):
        self.client.put_object(Bucket="bucket", Key=key, Body=data)

    def delete(self, key):
        self.client.delete_object(Bucket="bucket", Key=key)


class MinIo(S3):
    def create(self):
        """Replaces the bucket of the previous test."""

        def force(request, **_):
            request.headers["x-minio-force-delete"] = "true"

        self.client.meta.events.register("before-sign.s3.DeleteBucket", force)
        if self.client.list_buckets()["Buckets"]:
            self.client.delete_bucket(Bucket="bucket")
        super().create()


class Google(S3):
    """A stand-in. Google's XML API is that of S3 with other headers, so a proxy translates them for moto."""

    address = "gs://bucket"

    def __init__(self, endpoint):
        super().__init__(endpoint)
        server = urllib.parse.urlparse(endpoint)
        proxy = Proxy(Request, (server.hostname, server.port))
        proxy.rule = self.translate
        account = {
            "gcs_base_url": f"http://127.0.0.1:{proxy.port}",
            "disable_oauth": True,
            "client_email": "",
            "private_key": "",
            "private_key_id": "",
        }
        self.reader = self.settings = {
            "GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(account),
            "GOOGLE_ALLOW_HTTP": "true",
            "GOOGLE_TIMEOUT": TIMEOUT,
        }

    @staticmethod
    def translate(request):
        headers = request.headers
        # The server does not check the signature, but it needs one.
        del headers["Authorization"]
        headers["Authorization"] = (
            "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0"
        )
        if source := headers["x-goog-copy-source"]:
            headers["x-amz-copy-source"] = source
        if generation := headers["x-goog-if-generation-match"]:
            assert generation == "0", "S3 has no generations"
            headers["If-None-Match"] = "*"


class Azure:
    address = "az://bucket"

    def __init__(self, endpoint):
        # Only the `stores` area installs the SDK.
        from azure.storage.blob import BlobServiceClient

        url, key = f"{endpoint}/tests", base64.b64encode(b"secret").decode()
        self.settings = {
            "AZURE_STORAGE_ENDPOINT": url,
            "AZURE_STORAGE_ACCOUNT_NAME": "tests",
            "AZURE_STORAGE_ACCOUNT_KEY": key,
            "AZURE_ALLOW_HTTP": "true",
            "AZURE_TIMEOUT": TIMEOUT,
        }
        self.reader = self.settings
        self.client = BlobServiceClient(
            url, {"account_name": "tests", "account_key": key}
        ).create_container("bucket")

    def keys(self, prefix):
        return without_state(self.client.list_blob_names(name_starts_with=prefix))

    def get(self, key):
        return self.client.download_blob(key).readall()

    def put(self, key, data):
        self.client.upload_blob(key, data, overwrite=True)
