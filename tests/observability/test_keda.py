"""Checks KEDA's external scaler with a client that protoc and grpcio generate.

The client comes from the file in the variable KEDA_PROTO, or else from Quorate's own file. Both must have the same fingerprint.
"""

import hashlib
import importlib
import os
import ssl
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import grpc
from grpc_tools import protoc
from support import QUORATE, ROOT, TIMEOUT, Container, Processes, call

# The fingerprint of pkg/scalers/externalscaler/externalscaler.proto in https://github.com/kedacore/keda, commit 8b4f083ca8c8.
PUBLISHED = "8400a14d7010a8d2848b040614789f6d39bcb5c074c17acfc1ce8e3f4aa84a5c"

PROTO = Path(os.environ.get("KEDA_PROTO", ROOT / "proto/proto/externalscaler/externalscaler.proto"))
with tempfile.TemporaryDirectory() as out:
    assert protoc.main(["protoc", f"-I{PROTO.parent}", f"--python_out={out}", f"--grpc_python_out={out}", str(PROTO)]) == 0
    sys.path.append(out)
    pb, stubs = importlib.import_module("externalscaler_pb2"), importlib.import_module("externalscaler_pb2_grpc")


def fingerprint():
    """Returns a hash of the names, numbers and types of all messages and required methods."""
    facts = [
        (method.full_name, method.input_type.name, method.output_type.name, method.client_streaming, method.server_streaming)
        for method in pb.DESCRIPTOR.services_by_name["ExternalScaler"].methods
        if method.name != "StreamMetricSpec"
    ]
    messages = list(pb.DESCRIPTOR.message_types_by_name.values())
    for message in messages + [nested for message in messages for nested in message.nested_types]:
        facts += [(it.full_name, it.number, it.type, it.is_repeated, it.message_type and it.message_type.name) for it in message.fields]
    return hashlib.sha256("\n".join(sorted(map(repr, facts))).encode()).hexdigest()


def trigger(**metadata):
    return pb.ScaledObjectRef(name="workers", namespace="default", scalerMetadata={"scalerAddress": "queue:7072", **metadata})


class Scaler(unittest.TestCase):
    def start(self, *options):
        """Starts a server that requires a token and certificates."""
        processes = self.enterContext(Processes())
        self.dir = processes.dir
        certs = ["cluster", "certs", "--dir", ".", "--cluster", "c", "--host", "127.0.0.1", "--client", "keda", "--client", "other"]
        subprocess.run([QUORATE, *certs], cwd=self.dir, check=True, capture_output=True)
        (self.dir / "roles").write_text("[keda]\ncertificates = ['quorate://c/client/keda']\nreader = ['a']\n")
        tls = ["--tls-cert", "api.crt", "--tls-key", "api.key", "--tls-ca", "ca.crt", "--token-file", "token"]
        self.server = Container(processes, "serve", "work-queue", "--data-dir", "data", *tls, *options).ready()

    def channel(self, client):
        own = [f"client-{client}.key", f"client-{client}.crt"] if client else []
        credentials = grpc.ssl_channel_credentials(*[(self.dir / name).read_bytes() for name in ["ca.crt", *own]])
        return self.enterContext(grpc.secure_channel(self.server.api, credentials))

    def post(self, path, body=None):
        tls = ssl.create_default_context(cafile=self.dir / "ca.crt")
        tls.load_cert_chain(self.dir / "client-other.crt", self.dir / "client-other.key")
        token = (self.dir / "token").read_text().strip()
        call(self.server.api, "POST", f"/v1/queues/{path}", body, headers={"authorization": f"Bearer {token}"}, tls=tls)

    def assert_fails(self, code, method, request, **options):
        with self.assertRaises(grpc.RpcError) as raised:
            next(method(request, timeout=TIMEOUT, **options))
        self.assertEqual(raised.exception.code(), code, raised.exception)

    def test_the_protocol_is_the_published_one(self):
        self.assertEqual(fingerprint(), PUBLISHED)

    def test_a_certificate_is_enough_to_follow_the_depth_of_a_queue(self):
        self.start()
        keda, workers = stubs.ExternalScalerStub(self.channel("keda")), trigger(queue="a", slots="4")
        [spec] = keda.GetMetricSpec(workers).metricSpecs
        self.assertEqual((spec.targetSize, spec.targetSizeFloat), (4, 4))
        request = pb.GetMetricsRequest(scaledObjectRef=workers, metricName=spec.metricName)
        changes = keda.StreamIsActive(workers, timeout=TIMEOUT)

        def assert_depth(depth):
            [value] = keda.GetMetrics(request).metricValues
            self.assertEqual((value.metricName, value.metricValue, value.metricValueFloat), (spec.metricName, depth, depth))
            self.assertEqual([keda.IsActive(workers).result, next(changes).result], [depth > 0] * 2)

        assert_depth(0)
        for _ in range(3):
            self.post("a/jobs", {"payload": 1})
        assert_depth(3)
        self.post("a/pause")
        assert_depth(0)
        self.post("a/resume")
        self.post("a/leases", {"worker": "w", "lease_ms": 600_000})
        assert_depth(3)

        for wrong in [trigger(), trigger(queue="A"), trigger(queue="a", slots="0"), trigger(queue="a", slot="2")]:
            self.assert_fails(grpc.StatusCode.INVALID_ARGUMENT, keda.IsActive, wrong)
        self.assert_fails(grpc.StatusCode.UNAUTHENTICATED, keda.IsActive, workers, metadata=[("authorization", "Bearer wrong")])
        self.assert_fails(grpc.StatusCode.UNAVAILABLE, stubs.ExternalScalerStub(self.channel(None)).IsActive, workers)
        self.assert_fails(grpc.StatusCode.UNAUTHENTICATED, self.channel("keda").unary_unary("/quorate.queue.v1.Queues/ListQueues"), b"")
        # With this code, KEDA polls GetMetricSpec instead.
        optional = self.channel("keda").unary_stream("/externalscaler.ExternalScaler/StreamMetricSpec")
        self.assert_fails(grpc.StatusCode.UNIMPLEMENTED, optional, b"")
        self.server.process.terminate()
        self.assertEqual(list(changes), [])

    def test_a_roles_file_limits_certificates_and_queues(self):
        self.start("--roles-file", "roles")
        for client, queue, code in [("keda", "b", grpc.StatusCode.PERMISSION_DENIED), ("other", "a", grpc.StatusCode.UNAUTHENTICATED)]:
            stub, workers = stubs.ExternalScalerStub(self.channel(client)), trigger(queue=queue)
            for method in [stub.IsActive, stub.StreamIsActive, stub.GetMetricSpec]:
                self.assert_fails(code, method, workers)
            self.assert_fails(code, stub.GetMetrics, pb.GetMetricsRequest(scaledObjectRef=workers))
        self.assertFalse(stubs.ExternalScalerStub(self.channel("keda")).IsActive(trigger(queue="a")).result)
