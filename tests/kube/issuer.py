"""Takes the place of cert-manager while its authority changes: some certificates have the old one, and some the new one."""

from support import run, until

DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: certificates.cert-manager.io }
spec:
  group: cert-manager.io
  scope: Namespaced
  names: { kind: Certificate, plural: certificates }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
"""
NEW = ("openssl", "req", "-x509", "-nodes", "-days", "365", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
AUTHORITIES = ("old", "new")


def prepare(space, folder):
    """Defines the kind Certificate, and writes both authorities to the ConfigMap `authorities`."""
    run("kubectl", "apply", "-f", "-", stdin=DEFINITION)
    until("the kind Certificate", lambda: space.attempt("get", "certificates.cert-manager.io").returncode == 0)
    for name in AUTHORITIES:
        run(*NEW, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.crt", cwd=folder)
    data = {"ca.crt": "".join((folder / f"{name}.crt").read_text() for name in AUTHORITIES)}
    space.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "authorities"}, "data": data})


def issue(space, folder):
    """Writes the Secret of each Certificate. The authorities alternate, so the replicas need the bundle."""
    for index, certificate in enumerate(space.get("certificates.cert-manager.io")["items"]):
        spec, authority = certificate["spec"], AUTHORITIES[index % 2]
        kinds = {"DNS": "dnsNames", "IP": "ipAddresses", "URI": "uris"}
        names = ",".join(f"{kind}:{name}" for kind, key in kinds.items() for name in spec.get(key, []))
        usages = ",".join(f"{side}Auth" for side in ("server", "client") if f"{side} auth" in spec["usages"])
        command = [*NEW, "-subj", f"/CN={spec['commonName']}", "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key"]
        for extension in "basicConstraints=CA:FALSE", f"subjectAltName={names}", f"extendedKeyUsage={usages}":
            command += ["-addext", extension]
        run(*command, "-keyout", "tls.key", "-out", "tls.crt", cwd=folder)
        files = {"tls.key": "tls.key", "tls.crt": "tls.crt", "ca.crt": f"{authority}.crt"}
        data = {key: (folder / name).read_text() for key, name in files.items()}
        space.apply(
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": spec["secretName"]}, "stringData": data}
        )
