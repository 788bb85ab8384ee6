"""A sink's token ends early, and the agent has no call of its own that would be refused."""

from pathlib import Path

from host import CLUSTER, new_host
from polling import eventually

AGENT = f"""{CLUSTER}
[login.web]
role-id = "web"
secret-id-file = "secret-id"

[[sink]]
login = "web"
path = "web.token"
"""

with new_host() as host:
    host.run("""
        twinkeep access grant web --role KEY_USER --instance main
        twinkeep access login-role put approle/web --caller web --role-id web
        twinkeep access secret-id create approle/web -o agent/secret-id
    """)
    host.start_agent(AGENT)
    sink = Path("agent/web.token")
    revoked = eventually(sink.read_text, errors=FileNotFoundError)
    host.run(
        "cp agent/web.token copy; twinkeep --token-file copy logout; ! twinkeep --token-file copy whoami"
    )
    eventually(lambda: sink.read_text() != revoked, 60)
    host.run("twinkeep --token-file agent/web.token whoami")
