"""Ceph's object gateway, on one monitor and one OSD in memory."""

import os
import uuid
from contextlib import ExitStack
from pathlib import Path
from unittest import TestCase

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from harness import TOOLS, agent, recipe, run_recipe, server, shell

HERE, CEPH, FSID = Path.cwd(), TOOLS / "ceph", uuid.uuid4()
LIB = next(CEPH.glob("usr/lib/*-linux-*"))
ENV = {
    "PATH": f"{CEPH}/usr/bin:/usr/bin:/bin",
    "LD_LIBRARY_PATH": f"{LIB}:{LIB}/ceph:{CEPH}/lib/{LIB.name}",
    "PYTHONPATH": f"{CEPH}/usr/lib/python3/dist-packages",
    "CEPH_CONF": f"{HERE}/ceph.conf",
}
CONFIG = f"""
[global]
fsid = {FSID}
mon host = v2:127.0.0.1:3300
public addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {HERE}/ceph
crash dir = {HERE}/ceph
log to file = false
mon cluster log to file = false
plugin dir = {LIB}/ceph
erasure code dir = {LIB}/ceph/erasure-code
osd class dir = {LIB}/rados-classes
mon data = {HERE}/ceph/mon
mon data avail crit = 0
osd data = {HERE}/ceph/osd
osd objectstore = memstore
osd pool default size = 1
osd pool default pg num = 1
[client]
rgw data = {HERE}/ceph
rgw frontends = beast endpoint=127.0.0.1:7480
rgw thread pool size = 8
rgw crypt require ssl = false
{recipe("Ceph", "ini").replace("/etc/ceph", str(HERE))}
"""


def start_ceph(stack):
    Path("ceph.conf").write_text(CONFIG)
    shell("mkdir -p ceph/mon ceph/osd", ENV)
    shell(f"monmaptool --create --fsid {FSID} --addv a '[v2:127.0.0.1:3300]' monmap", ENV)
    shell("ceph-mon -i a --mkfs --monmap monmap", ENV)
    stack.enter_context(server(["ceph-mon", "-d", "-i", "a"], 3300, ENV))
    osd = uuid.uuid4()
    shell(f"ceph osd new {osd}; ceph-osd -i 0 --mkfs --osd-uuid {osd}", ENV)
    stack.enter_context(server(["ceph-osd", "-d", "-i", "0"], env=ENV))
    shell("radosgw-admin user create --uid test --display-name test --access-key test --secret test", ENV)
    stack.enter_context(server(["radosgw", "-d"], 7480, ENV))
    return boto3.client(
        "s3",
        endpoint_url="http://127.0.0.1:7480",
        region_name="us-east-1",
        aws_access_key_id="test",
        aws_secret_access_key="test",
        config=Config(
            retries={"total_max_attempts": 1}, request_checksum_calculation="when_required", proxies={}
        ),
    )


with agent(), ExitStack() as servers:
    key_id = run_recipe("PyKMIP")["key_id"]
    s3, body = start_ceph(servers), os.urandom(100_000)
    encrypted = {"Bucket": "album", "Body": body, "ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "photos"}
    s3.create_bucket(Bucket="album")
    s3.put_object(Key="before", **encrypted)

    shell("twinkeep dev kill-zone a")
    assert s3.get_object(Bucket="album", Key="before")["Body"].read() == body
    s3.put_object(Key="during", **encrypted)
    assert s3.get_object(Bucket="album", Key="during")["Body"].read() == body

    # The reads above did not come from a cached key.
    shell(f"twinkeep secret delete kmip/storage/objects/{key_id}")
    with TestCase().assertRaises(ClientError):
        s3.get_object(Bucket="album", Key="before")
