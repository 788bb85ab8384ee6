"""Secret files and certificate renewal."""

import json
import os
import signal
from pathlib import Path

from agents import NODES, admin, agent, blocked, configure, is_ready, log, metric, refusal, zone_b_lagging
from harness import eventually, example, run

for caller in ["billing", "brief"]:
    admin(
        f"access put-policy --caller {caller} --cluster-wide --template secret-reader "
        "--resource 'secret/db/*'"
    )


def entry(secret, path, more=""):
    return f'[[secrets.file]]\nsecret = "{secret}"\npath = "{path}"\n{more}\n'


def account(name):
    return json.dumps({"AccountName": name, "AccountPassword": f'hunter2"{name}'})


def check_files_follow_the_secret_with_one_signal_per_change():
    files, seen = [Path("out/db.json"), Path("out/password")], []
    signal.signal(signal.SIGHUP, lambda *_: seen.append([file.read_text() for file in files]))
    Path("billing.pid").write_text(f"{os.getpid()}\r\n")
    whole = example("guides/secret-files.md", "toml")
    whole = whole.replace("/run/twinkeep-agent/billing", "out").replace("/run/billing/", "")
    field = whole.replace("db.json", "password") + 'field = "AccountPassword"\n'
    configure("billing", whole + field)
    with agent() as process:
        eventually(lambda: metric("secret_failures_total"))
        assert not is_ready()
        run("twinkeep secret create db/billing", stdin=account("a"))
        eventually(lambda: seen)
        assert is_ready()
        assert [p.stat().st_mode & 0o777 for p in [Path("out"), *files]] == [0o700, 0o600, 0o600]

        # No signal is sent while only one of the files has the new version.
        run("twinkeep secret put db/billing", stdin="{}")
        process.send_signal(signal.SIGHUP)
        eventually(lambda: log().count("has no field") >= 2)
        assert len(seen) == 1 and not is_ready(), seen

        # A signal that cannot be sent is sent later.
        Path("billing.pid").write_text("starting")
        with files[0].open() as reader:
            run("twinkeep secret put db/billing", stdin=account("b"))
            process.send_signal(signal.SIGHUP)
            eventually(lambda: "cannot signal" in log())
            assert reader.read() == "{}"
        Path("billing.pid").write_text(str(os.getpid()))
        eventually(lambda: len(seen) == 2 and metric("secret_unsignaled_files") == 0)
    assert "hunter2" not in log()

    os.utime(files[0], (0, 0))
    with agent() as process:
        eventually(lambda: metric("secret_age_seconds") < 1000 and is_ready())
        run("twinkeep secret delete db/billing --after 7d")
        process.send_signal(signal.SIGHUP)
        eventually(lambda: metric("secret_failures_total"))
        assert not is_ready()
    assert seen == [[account(name), f'hunter2"{name}'] for name in "ab"], seen
    assert sorted(Path("out").iterdir()) == files and files[0].read_text() == account("b")


def check_unsent_signal_survives_a_restart():
    seen = []
    signal.signal(signal.SIGUSR1, lambda *_: seen.append(Path("late").read_text()))
    Path("late.pid").write_text("")
    run("twinkeep secret create db/late", stdin="new")
    configure("billing", entry("db/late", "late", 'notify = { pid-file = "late.pid", signal = "USR1" }'))
    with agent():
        eventually(lambda: "cannot signal" in log())
    with agent():
        eventually(lambda: "cannot signal" in log(), 30)
        assert metric("secret_unsignaled_files") == 1 and Path(".late.unsignaled").exists()
        Path("late.pid").write_text(str(os.getpid()))
        eventually(lambda: seen and not Path(".late.unsignaled").exists())
    assert seen == ["new"]


def check_large_number_keeps_its_digits():
    run("twinkeep secret create db/number", stdin='{"pin": 12345678901234567890123}')
    assert run("twinkeep secret exec --env PIN=db/number#pin -- printenv PIN") == "12345678901234567890123\n"
    configure("billing", entry("db/number", "pin", 'field = "pin"'))
    with agent():
        assert eventually(Path("pin").read_text) == "12345678901234567890123"


def check_bad_settings_name_their_key():
    for sections, words in [
        (entry("db/a", "same") + entry("db/b", "./same"), "is used twice"),
        (entry("db/a", "billing/billing.key"), "is used twice"),
        (entry("db/a", "billing/../billing/billing.key"), "is used twice"),
        (entry("db/a", "callers"), "not a regular file"),
        (entry("", "x"), "secrets.file.secret"),
        ('[secrets]\ninterval = "0s"\n' + entry("db/a", "x"), "secrets.interval"),
        ("".join(entry("db/a", n) for n in range(257)), "1 to 256"),
    ]:
        configure("billing", sections)
        assert words in refusal(), words


def check_certificate_is_renewed_and_used():
    Path("brief").mkdir()
    csr = run(
        "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=brief"
        " -keyout brief/brief.key"
    )
    Path("binary").write_bytes(bytes(range(256)))
    run("twinkeep secret create db/brief --file binary")
    issued = run(
        "curl -sSf --cacert callers/endpoint-root.pem --cert callers/admin.pem --key callers/admin.key",
        f"https://{NODES['a']['https-address']}/v1/IssueCallerCertificate",
        "--json",
        json.dumps({"caller": "brief", "csrPem": csr, "lifetimeS": 16, "renewable": True}),
    )
    for name in ["brief/brief.pem", "first.pem"]:
        Path(name).write_text(json.loads(issued)["certificateChainPem"])
    configure("brief", '[secrets]\ninterval = "1s"\n' + entry("db/brief", "brief/value"))
    with agent():
        eventually(lambda: "loaded a new certificate" in log())
        admin("access revoke-certificate --only-this first.pem")
        Path("brief/value").unlink()
        eventually(lambda: Path("brief/value").read_bytes() == bytes(range(256)))
        assert 0 < metric("certificate_left_seconds") <= 16


def slow_last_value_outlasts_an_outage_and_a_lagging_node():
    file = Path("lag")
    run("twinkeep secret create db/lag", stdin="old")
    sections = '[secrets]\ninterval = "1s"\n' + entry("db/lag", file)
    configure("billing", sections)
    at_b = f"twinkeep --endpoint {NODES['b']['client-address']} secret get db/lag"
    eventually(lambda: run(at_b) == "old")
    with zone_b_lagging():
        with agent():
            eventually(lambda: run("twinkeep secret put db/lag", stdin="new"))
            eventually(lambda: file.read_text() == "new")
            with blocked("a", "client"), blocked("b", "client"):
                eventually(lambda: metric("secret_age_seconds") >= 3)
                assert is_ready()
        configure("billing", sections, zone="b")
        with blocked("a", "client"), agent():
            eventually(lambda: "lost contact with the leader" in log())
            assert (run(at_b), file.read_text()) == ("old", "new")
            assert metric("secret_age_seconds") >= 3
