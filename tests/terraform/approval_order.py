"""Under a rule, no apply stops with less protection or access than both configurations have."""

import re
import subprocess

from workspace import HOME, Workspace, shell

ACCESS = """
variable "caller" { default = "web" }
variable "name" { default = "one" }
variable "roles" { default = 1 }

data "twinkeep_instance" "main" { instance = "main" }

resource "twinkeep_role_binding" "web" {
  caller      = var.caller
  role        = "KEY_USER"
  instance_id = data.twinkeep_instance.main.id
}

resource "twinkeep_login_role" "web" {
  count       = var.roles
  instance_id = data.twinkeep_instance.main.id
  mount       = "approle"
  name        = var.name
  caller      = "web"
}
"""
SECRET = """
variable "action" { default = "kms:*" }
variable "name" { default = "one" }

data "twinkeep_instance" "main" { instance = "main" }

resource "twinkeep_secret" "swift" {
  instance_id = data.twinkeep_instance.main.id
  name        = "swift/key"
  value       = "top-secret"
}

resource "twinkeep_policy" "swift" {
  instance_id = twinkeep_secret.swift.instance_id
  secret_name = twinkeep_secret.swift.name
  document    = jsonencode({ Statement = [{ Effect = "Deny", Principal = "reports", Action = var.action }] })
}

resource "twinkeep_policy" "job" {
  caller   = "job"
  name     = var.name
  document = jsonencode({ Statement = [{ Effect = "Deny", Action = "kms:Sign", Resource = "*" }] })
}
"""
REPORTS = """
resource "twinkeep_role_binding" "reports" {
  caller      = "reports"
  role        = "KEY_USER"
  instance_id = data.twinkeep_instance.main.id
}
"""
ROLE_ID = """
variable "instance" { default = "main" }
variable "name" { default = "fixed" }

data "twinkeep_instance" "it" { instance = var.instance }

resource "twinkeep_login_role" "fixed" {
  instance_id = data.twinkeep_instance.it.id
  mount       = "fixed-${var.instance}"
  name        = var.name
  caller      = "fixed-${var.instance}"
  role_id     = "0123456789abcdef"
}
"""
ADMIN = "twinkeep --as admin"


def words(output):
    """Undoes Terraform's line breaks."""
    return " ".join(output.split())


def approve(output):
    requests = " ".join(set(re.findall("apr-[0-9a-f]{32}", output)))
    for name in "ann", "bob":
        shown = shell(f"twinkeep approval approve {requests} --key {name}.age --name {name} --yes 2>&1")
    return shown


def replacement_keeps_the_old_access_until_it_is_approved():
    access.set(caller="shop", name="two")
    plan = words(access.run("plan"))
    stopped = access.run("apply", "-auto-approve", code=1)
    shell(f"{ADMIN} access login-role list --instance main", "one")
    assert re.search(r"web .*KEY_USER", shell(f"{ADMIN} access list"))
    assert plan.count("needs approval") == 2 and "stays until its successor exists" in plan, plan
    assert "ends the old role's tokens and secret ids" in plan, plan
    assert approve(stopped).count("reason       ticket 7") == 2
    assert access.apply()['login_role.web["0"]']["id"].endswith("/two")
    assert not re.search(r"web .*KEY_USER", shell(f"{ADMIN} access list"))
    assert "approle/one" not in shell(f"{ADMIN} access login-role list --instance main", "two")


def lockouts_are_announced_or_refused():
    forced = access.run("plan", "-replace=twinkeep_role_binding.web", code=1)
    assert "A forced replacement" in words(forced), forced
    access.set(roles=0)
    assert "takes access away without approval" in words(access.run("plan"))
    access.apply()


def rename_that_keeps_its_role_id_is_refused():
    fixed.set(name="renamed")
    fixed.fails("plan", "role_id", "new one")


def instance_without_a_rule_gets_only_warnings():
    unruled.run("apply", "-auto-approve", "-replace=twinkeep_role_binding.web")
    unruled_fixed.set(name="renamed")
    assert "must be replaced" in words(unruled_fixed.run("plan"))
    source = SECRET.split('resource "twinkeep_policy" "job"')[0].replace('= "main"', '= "other"')
    plan = words(Workspace("unruled-secret", source + REPORTS).run("plan"))
    assert "unsafe if another instance's rule applies" in plan, plan


def secret_never_exists_without_its_deny():
    refused = secret.run("apply", "-auto-approve", code=1)
    assert "while a Deny on it waits" in words(refused), refused
    secret.set(action="kms:GetSecretValue")
    assert "The apply stops" not in words(secret.run("plan"))
    secret.apply()
    read = ["twinkeep", "--token-file", "reports.token", "secret", "get", "swift/key"]
    done = subprocess.run(read, cwd=HOME, capture_output=True, text=True, check=False)
    assert "PERMISSION_DENIED" in done.stderr
    assert "terraform state rm" in words(secret.run("plan", "-destroy", code=1))


def replacement_continues_after_its_deletion_is_approved():
    secret.set(name="two")
    stopped = secret.run("apply", "-auto-approve", code=1)
    shell(f"{ADMIN} access list-policies --caller job", "one", "two")
    assert "is unfinished" in words(secret.run("plan"))
    approve(stopped)
    assert secret.apply()["policy.job"]["id"] == "caller/job/two"
    assert "one" not in shell(f"{ADMIN} access list-policies --caller job", "two")


shell("HOME=$PWD terraform-provider-twinkeep install")
access = Workspace("access", ACCESS, {"TWINKEEP_APPROVAL_REASON": "ticket 7"})
secret = Workspace("secret", SECRET)
shell(f"{ADMIN} instance create other")
fixed = Workspace("fixed", ROLE_ID)
unruled = Workspace("unruled", ACCESS.replace('= "main"', '= "other"'))
unruled.set(caller="batch", roles=0)
unruled_fixed = Workspace("unruled-fixed", ROLE_ID)
unruled_fixed.set(instance="other")
for workspace in access, fixed, unruled, unruled_fixed:
    workspace.apply()
shell(f"""
    {ADMIN} access put-policy --caller admin --instance main --template secret-admin
    {ADMIN} access put-policy --caller reports --instance main --template secret-reader
    {ADMIN} access create-token reports -o reports.token
    {ADMIN} approval set-rule --instance main --approver ann=$(twinkeep approval key --out ann.age) \\
      --approver bob=$(twinkeep approval key --out bob.age)
""")
replacement_keeps_the_old_access_until_it_is_approved()
lockouts_are_announced_or_refused()
rename_that_keeps_its_role_id_is_refused()
instance_without_a_rule_gets_only_warnings()
secret_never_exists_without_its_deny()
replacement_continues_after_its_deletion_is_approved()
