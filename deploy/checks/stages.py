"""The documented steps that turn on TLS and authentication and then rotate the password, as arguments of `--set`."""

SECURED = "tls.enabled=true,tls.secretName=node-certificate,auth.enabled=true,auth.adminSecretName=admin"
DONE = f"{SECURED},listeners.set=2"
OPEN = f"{DONE},listeners.previousProtocol=PLAINTEXT,listeners.step=open"
SWITCH = f"{OPEN},listeners.step=switch"
ACCEPT = f"{DONE},auth.alternateSecretName=next"
ROTATED = f"{DONE},auth.adminSecretName=next"
SWAP = f"{ROTATED},auth.alternateSecretName=admin"
ALL = ["tls.enabled=false", OPEN, SWITCH, DONE, ACCEPT, SWAP, ROTATED]


def login(servers: str, mechanism: str, user: str, password: str) -> list[str]:
    """The arguments of a client of a SASL_SSL listener. The CA is in the folder `certs`."""
    pairs = ["security.protocol=SASL_SSL", "ssl.ca.location=certs/ca.pem", f"sasl.mechanism={mechanism}"]
    pairs += [f"sasl.username={user}", f"sasl.password={password}"]
    return ["--bootstrap-server", servers, *(f"-X{pair}" for pair in pairs)]
