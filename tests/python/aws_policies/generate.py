"""Generates principals, key policies and requests from a seed.

Independent random choices would deny almost every request. Each case therefore starts from one request,
derives its statements from that request with small mistakes, and then varies the request.

Twinkeep refuses a policy for any part that it cannot enforce. Most cases therefore use only the forms that
docs/reference/policies.md lists, and the others use anything that AWS's grammar has.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeVar

from reference import Caller, Json, Key, Request

T = TypeVar("T")

ALIASES = ("alias/finance", "alias/finance-test")
OPERATIONS = (
    "Encrypt",
    "Decrypt",
    "GenerateDataKey",
    "GenerateDataKeyWithoutPlaintext",
    "ReEncrypt",
    "DescribeKey",
)
CONTEXT = {"tenant": ("acme", "acme-eu", "Acme", "globex"), "purpose": ("payroll", "pay*", "deployer")}
PATHS = ("/", "/batch/", "/billing-jobs/", "/batch/eu/")
SESSIONS = ("job-1", "job-2")
REQUESTS_PER_CASE = 8
SUPPORTED_SHARE = 0.6


@dataclass(frozen=True)
class Case:
    policy: Json
    requests: tuple[Request, ...]


def principals(seed: int, account: str, other_account: str) -> list[Caller]:
    """Returns callers whose names collide across accounts, kinds and letter case."""
    rng = random.Random(seed)
    callers = [Caller(account, "user", "alice"), Caller(other_account, "user", "alice")]
    callers += [Caller(other_account, "user", "deployer"), Caller(account, "user", "billing-x")]
    callers += [Caller(account, "user", "Reports", rng.choice(PATHS))]
    roles = [
        (account, "Deployer", "/"),
        (account, "billing-import", "/batch/"),
        (account, "billing-export", "/"),
        (account, "Reports", rng.choice(PATHS)),
        (other_account, "billing-import", rng.choice(PATHS)),
        (other_account, "reports", "/"),
    ]
    return callers + [Caller(a, "role", name, path, s) for a, name, path in roles for s in SESSIONS]


def case(
    seed: int,
    number: int,
    key: Key,
    named: Sequence[Caller],
    callers: Sequence[Caller] | None = None,
    operations: Sequence[str] = OPERATIONS,
) -> Case:
    """Returns one case. Policies name principals of `named`; requests come from `callers`, by default all."""
    rng = random.Random(f"{seed}/{number}")
    generator = _SupportedGenerator if rng.random() < SUPPORTED_SHARE else _Generator
    return generator(rng, key, named, callers or named, operations).case()


@dataclass
class _Generator:
    rng: random.Random
    key: Key
    named: Sequence[Caller]
    callers: Sequence[Caller]
    operations: Sequence[str]

    def case(self) -> Case:
        local = [caller for caller in self.callers if caller.account == self.key.account]
        focus = self.request(self.rng.choice(local if self.chance(0.85) else self.callers))
        statements = [self.statement("Allow", focus) for _ in range(self.pick(1, 1, 2))]
        if self.chance(0.3):
            # A plain Allow leaves the decision to the Deny.
            statements[0] = self.plain_allow(focus)
            statements.append(self.deny_others(focus) if self.chance(0.7) else self.statement("Deny", focus))
        elif self.chance(0.1):
            statements.append(self.deny_others(focus))
        elif self.chance(0.3):
            statements.append(self.statement("Deny", focus))
        if self.chance(0.06):
            self.rng.choice(statements).update(self.invalid_elements(focus.caller))
        self.rng.shuffle(statements)
        owner = {"AWS": f"arn:aws:iam::{self.key.account}:root"}
        default = {"Effect": "Allow", "Principal": owner, "Action": "kms:*", "Resource": "*"}
        statements = [{"Sid": f"S{i}", **statement} for i, statement in enumerate([default, *statements])]
        requests = [focus, *(self.vary(focus) for _ in range(REQUESTS_PER_CASE - 1))]
        return Case({"Version": "2012-10-17", "Statement": statements}, tuple(map(_valid, requests)))

    def request(self, caller: Caller) -> Request:
        context = {name: self.pick(*values) for name, values in CONTEXT.items() if self.chance(0.65)}
        if "tenant" in context and self.chance(0.15):
            context["Tenant"] = context.pop("tenant") if self.chance(0.7) else self.pick(*CONTEXT["tenant"])
        return Request(caller, self.pick(*self.operations), context, self.pick(None, *self.key.aliases))

    def vary(self, focus: Request) -> Request:
        other = self.request(self.pick(*self.callers))
        return self.pick(
            replace(focus, caller=self.namesake(focus.caller, self.callers)),
            replace(focus, caller=self.namesake(focus.caller, self.callers)),
            replace(focus, caller=other.caller),
            replace(focus, operation=other.operation),
            replace(focus, context=other.context),
            replace(other, caller=focus.caller, operation=focus.operation),
            other,
        )

    def namesake(self, caller: Caller, among: Sequence[Caller]) -> Caller:
        namesakes = [c for c in among if c != caller and c.name.lower() == caller.name.lower()]
        return self.rng.choice(namesakes or among)

    def statement(self, effect: Literal["Allow", "Deny"], focus: Request) -> Json:
        statement: Json = {"Effect": effect, **self.principal(effect, focus.caller), **self.action(focus)}
        if self.chance(0.98):
            statement["Resource"] = "*" if self.chance(0.96) else self.pick(self.key.arn, self.key.arn + "0")
        for _ in range(self.pick(0, 0, 1, 1, 1, 2)):
            operator, name, values = self.condition(effect, focus)
            name = name.lower() if self.chance(0.1) else name
            block = statement.setdefault("Condition", {}).setdefault(operator, {})
            if name.lower() not in map(str.lower, block):
                block[name] = self.one_or_list(values)
        return statement

    def plain_allow(self, focus: Request) -> Json:
        principal = {"AWS": focus.caller.arn}
        return {
            "Effect": "Allow",
            "Principal": principal,
            "Action": _action(focus.operation),
            "Resource": "*",
        }

    def deny_others(self, focus: Request) -> Json:
        """Returns the usual form of "deny everyone except", whose exception may just miss the caller."""
        operator = self.pick("ArnNotLike", "ArnNotLike", "ArnNotEquals", "StringNotLike", "StringNotEquals")
        patterns = [self.arn_pattern(focus.caller) for _ in range(self.pick(1, 1, 2))]
        return {
            "Effect": "Deny",
            "Principal": "*",
            "Action": self.pick(_action(focus.operation), ["kms:Decrypt", "kms:Encrypt"]),
            "Resource": "*",
            "Condition": {operator: {"aws:PrincipalArn": self.one_or_list(patterns)}},
        }

    def principal(self, effect: str, caller: Caller) -> Json:
        if self.chance(0.2 if effect == "Allow" else 0.4):
            return {"Principal": self.pick("*", {"AWS": "*"})}
        if self.chance(0.2):
            caller = self.namesake(caller, self.named)
        root = f"arn:aws:iam::{caller.account}:root"
        if self.chance(0.02 if effect == "Allow" else 0.25):
            chain = [root, caller.arn, caller.identity]
            return {"NotPrincipal": {"AWS": sorted(set(self.pick(chain, chain, chain[:2], chain[1:2])))}}
        arns = [caller.arn if self.chance(0.8) else self.pick(caller.identity, root, caller.account)]
        if self.chance(0.25):
            arns.append(self.pick(*self.named).arn)
        return {"Principal": {"AWS": self.one_or_list(arns)}}

    def action(self, focus: Request) -> Json:
        own, other = _action(focus.operation), _action(self.pick(*self.operations))
        if self.chance(0.1):
            return {"NotAction": self.pick(other, [other, "kms:Put*"], "kms:*Key", "kms:De*")}
        if self.chance(0.65):
            return {"Action": self.one_or_list(self.pick([own], [own, other], ["kms:*"]))}
        odd = ["*", own.upper(), own[:7] + "*", own[:5] + "?" + own[6:], "kms:*crypt", "kms:ReEncryptFrom"]
        return {"Action": self.pick(*odd, "kms:GenerateDataKey*", other)}

    def condition(self, effect: str, focus: Request) -> tuple[str, str, list[Any]]:
        caller = focus.caller
        name = self.pick(*CONTEXT)
        value = focus.context.get(name) or self.pick(*CONTEXT[name])
        pair = f"kms:EncryptionContext:{name}"
        account = self.pick(caller.account, self.key.account, self.pick(*self.named).account)
        alias = focus.alias or self.pick(*ALIASES)
        keys = self.rng.sample([*CONTEXT, "Tenant", "ten*"], self.pick(1, 2))
        arn_operator = self.pick("Arn", "Arn", "String") + self.pick("Like", "Equals", "NotLike", "NotEquals")
        null_key = self.pick(pair, "kms:EncryptionContextKeys", "kms:RequestAlias", "kms:ViaService")
        flag = self.pick("aws:SecureTransport", "aws:PrincipalIsAWSService")
        truth = self.pick("true", "false", True, False)
        weighted: list[tuple[float, tuple[str, str, list[Any]]]] = [
            (5, (self.string_operator(), pair, self.near(value))),
            (1.5, (self.pick("ForAllValues:", "ForAnyValue:") + "StringEquals", pair, [value])),
            (0.5, (self.string_operator(), pair, [self.pick("${aws:username}", "pay${*}")])),
            (3, (self.set_operator(), "kms:EncryptionContextKeys", keys)),
            (3, (arn_operator + self.if_exists(), "aws:PrincipalArn", [self.arn_pattern(caller)])),
            (1.5, (self.string_operator(), "kms:CallerAccount", [account])),
            (1.5, (self.string_operator(), "aws:PrincipalAccount", [account])),
            (1.5, (self.string_operator(), "kms:RequestAlias", self.near(alias))),
            (1.5, (self.set_operator(), "kms:ResourceAliases", self.near(alias))),
            (1.5, ("Null", null_key, [truth])),
            (1, ("Bool" + self.if_exists(), flag, [truth])),
            (0.4, (self.string_operator(), "aws:username", self.near(caller.name))),
            (0.3, (self.string_operator(), "aws:PrincipalType", [self.pick("User", "AssumedRole")])),
            (0.3, (self.string_operator(), "aws:PrincipalTag/team", ["billing"])),
            (0.3, (self.string_operator(), "kms:ViaService", ["s3.us-east-1.amazonaws.com"])),
        ]
        return self.rng.choices([c for _, c in weighted], [weight for weight, _ in weighted])[0]

    def arn_pattern(self, caller: Caller) -> str:
        """Returns a pattern that matches the caller, or misses by its account, kind, path or letter case."""
        if self.chance(0.35):
            return f"arn:aws:iam::{caller.account}:role/{caller.name[:8]}*"
        account = self.pick(
            caller.account, caller.account, caller.account, "*", self.pick(*self.named).account
        )
        kind = caller.kind if self.chance(0.8) else self.pick("user", "role", "*")
        path = self.pick(caller.path, caller.path, "/", "/", "/*", "/*/")
        prefix = caller.name[:8] + "*"
        name = self.pick(caller.name, caller.name, prefix, prefix, "*", caller.name.swapcase())
        if self.chance(0.1):
            return self.pick(
                caller.identity, f"arn:aws:iam::{account}:root", "arn:aws:iam::*", caller.arn + "?"
            )
        return f"arn:aws:iam::{account}:{kind}{path}{name}"

    def near(self, value: str) -> list[str]:
        misses = [value.upper(), value[:-1], value[:-2] + "*", value[:-1] + "?", value + "?", "*"]
        return [value if self.chance(0.6) else self.pick(*misses) for _ in range(self.pick(1, 1, 2))]

    def string_operator(self) -> str:
        test = self.pick("Equals", "Equals", "Like", "Like", "EqualsIgnoreCase")
        return "String" + self.pick("", "", "Not") + test + self.if_exists()

    def set_operator(self) -> str:
        return self.pick("ForAllValues:", "ForAnyValue:") + self.string_operator()

    def if_exists(self) -> str:
        return "IfExists" if self.chance(0.15) else ""

    def invalid_elements(self, caller: Caller) -> Json:
        prefix = f"arn:aws:iam::{caller.account}"
        sessions = f"arn:aws:sts::{caller.account}:assumed-role/{caller.name}/*"
        options: list[Json] = [
            {"Principal": {"AWS": self.pick(f"{prefix}:role/*", caller.arn[:-1] + "*", sessions)}},
            {"Principal": {"AWS": f"{prefix}:group/{caller.name}"}},
            {"Effect": "allow"},
            {"Action": "kms:Encrypt", "NotAction": "kms:Decrypt"},
            {"Conditions": {"StringEquals": {"kms:EncryptionContext:tenant": "acme"}}},
            {"Condition": {self.pick("StringEqual", "NullIfExists"): {"kms:RequestAlias": "true"}}},
            {"Condition": {"ForAllValues:StringLike": {"aws:RequestTag/team": "billing*"}}},
        ]
        return self.rng.choice(options)

    def one_or_list(self, values: list[Any]) -> Any:
        values = list(dict.fromkeys(values))
        return values[0] if len(values) == 1 and self.chance(0.7) else values

    def pick(self, *options: T) -> T:
        return self.rng.choice(options)

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability


class _SupportedGenerator(_Generator):
    """Keeps the mistakes that change a decision, and leaves out those that make Twinkeep refuse."""

    def local(self, caller: Caller) -> Caller:
        """Returns the caller, or a namesake in the key's account, which the caller must not pass as."""
        local = [one for one in self.named if one.account == self.key.account]
        return caller if caller in local else self.namesake(caller, local)

    def plain_allow(self, focus: Request) -> Json:
        return super().plain_allow(replace(focus, caller=self.local(focus.caller)))

    def principal(self, effect: str, caller: Caller) -> Json:
        if effect == "Deny" and self.chance(0.4):
            return {"Principal": self.pick("*", {"AWS": "*"})}
        caller = self.local(self.namesake(caller, self.named) if self.chance(0.15) else caller)
        if effect == "Deny" and caller.kind == "user" and self.chance(0.4):
            return {"NotPrincipal": {"AWS": [f"arn:aws:iam::{caller.account}:root", caller.arn]}}
        others = [self.local(self.pick(*self.named))] if self.chance(0.25) else []
        return {"Principal": {"AWS": self.one_or_list([one.arn for one in [caller, *others]])}}

    def action(self, focus: Request) -> Json:
        own, other = _action(focus.operation), _action(self.pick(*self.operations))
        if self.chance(0.75):
            return {"Action": self.one_or_list(self.pick([own], [own, other], ["kms:*"]))}
        return {"Action": self.pick("*", own.upper(), "kms:*crypt", "kms:GenerateDataKey*", other)}

    def condition(self, effect: str, focus: Request) -> tuple[str, str, list[Any]]:
        name = self.pick(*CONTEXT)
        value = focus.context.get(name) or self.pick(*CONTEXT[name])
        pair, on_set = f"kms:EncryptionContext:{name}", self.pick("ForAllValues:", "ForAnyValue:")
        keys = self.rng.sample([*CONTEXT, "Tenant", "ten*"], self.pick(1, 2))
        arn_operator = self.pick("ArnLike", "ArnEquals", "ArnNotLike", "ArnNotEquals", "StringLike")
        account_key = self.pick("kms:CallerAccount", "aws:PrincipalAccount")
        weighted: list[tuple[float, tuple[str, str, list[Any]]]] = [
            (5, (self.string_operator() + self.if_exists(), pair, self.near(value))),
            (1.5, (on_set + "StringEquals", pair, [value])),
            (3, (on_set + self.string_operator(), "kms:EncryptionContextKeys", keys)),
            (3, (arn_operator + self.if_exists(), "aws:PrincipalArn", [self.arn_pattern(focus.caller)])),
            (1.5, ("Null", self.pick(pair, "kms:EncryptionContextKeys"), [self.pick("true", False)])),
            (1, ("Bool" + self.if_exists(), "aws:SecureTransport", [True])),
        ]
        if effect == "Allow":
            weighted.append((1.5, ("StringEquals", account_key, [self.key.account])))
            weighted.append((1.5, ("ForAnyValue:StringLike", "kms:ResourceAliases", self.near(ALIASES[0]))))
        else:
            weighted.append((3, (self.string_operator(), account_key, [self.pick(*self.named).account])))
        return self.rng.choices([c for _, c in weighted], [weight for weight, _ in weighted])[0]

    def arn_pattern(self, caller: Caller) -> str:
        caller = self.local(caller)
        if self.chance(0.3):
            return caller.arn
        kind = caller.kind if self.chance(0.8) else self.pick("user", "role")
        name = caller.name if self.chance(0.85) else caller.name.swapcase()
        return f"arn:aws:iam::{self.pick(caller.account, caller.account, '*')}:{kind}/{name[:8]}*"

    def deny_others(self, focus: Request) -> Json:
        statement = super().deny_others(focus)
        operator, tests = statement["Condition"].popitem()
        return statement | {"Condition": {operator.replace("StringNotEquals", "StringNotLike"): tests}}

    def near(self, value: str) -> list[str]:
        return [one.replace("?", "*") for one in super().near(value)]

    def string_operator(self) -> str:
        return "String" + self.pick("", "", "Not") + self.pick("Equals", "Like")


def _action(operation: str) -> str:
    return "kms:ReEncrypt*" if operation == "ReEncrypt" else f"kms:{operation}"


def _valid(request: Request) -> Request:
    """Removes the encryption context from an operation that takes none."""
    return replace(request, context={}) if request.operation == "DescribeKey" else request
