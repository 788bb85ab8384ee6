"""Evaluates AWS KMS key policies as AWS documents them, for comparison with Twinkeep.

This module shares no code with Twinkeep and must not follow its behavior. Its sources are the IAM User Guide
("IAM JSON policy elements", "Policy evaluation logic", "AWS global condition context keys") and the AWS KMS
Developer Guide ("Creating a key policy", "AWS KMS condition keys"), both as of June 2023.

Callers have no identity policies, grants or tags, and call KMS directly over TLS. Therefore:

- An Allow for an account principal gives nobody access, because it only delegates to identity policies.
  A Deny for an account principal applies to every caller of that account.
- A caller of another account is denied unless the key policy allows its ARN or `*`. In that case AWS leaves
  the decision to the caller's own account, so the verdict is EITHER.

The verdict is also EITHER if it depends on a point that the documentation leaves open. Each such point
evaluates to `Truth.MAYBE` below.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import Any, Literal

Json = dict[str, Any]

MAX_POLICY_BYTES = 32_768
ELEMENTS = {"Sid", "Effect", "Condition"} | {
    prefix + name for prefix in ("", "Not") for name in ("Principal", "Action", "Resource")
}
OPERATOR = re.compile(
    r"(?:(?P<set>ForAllValues|ForAnyValue):)?"
    r"(?P<test>String(?:Not)?(?:Equals|EqualsIgnoreCase|Like)|Arn(?:Not)?(?:Equals|Like)|Bool|Null"
    r"|(?P<unmodeled>(?:Numeric|Date)(?:(?:Not)?Equals|(?:Less|Greater)Than(?:Equals)?)"
    r"|BinaryEquals|(?:Not)?IpAddress))"
    r"(?P<if_exists>(?<!Null)IfExists)?"
)
PRINCIPAL = re.compile(
    r"\*|\d{12}|arn:aws:iam::\d{12}:(root|(user|role)/[^*?]+)"
    r"|arn:aws:sts::\d{12}:(assumed-role/[^*?/]+|federated-user)/[^*?/]+"
)
CONTEXT_PAIR = "kms:encryptioncontext:"
MULTIVALUED_KEYS = ("kms:encryptioncontextkeys", "kms:resourcealiases")


@dataclass(frozen=True)
class Caller:
    """An IAM user, or one session of an IAM role."""

    account: str
    kind: Literal["user", "role"]
    name: str
    path: str = "/"
    session: str = ""

    @property
    def arn(self) -> str:
        """The ARN of the user or role, which is also the value of `aws:PrincipalArn`."""
        return f"arn:aws:iam::{self.account}:{self.kind}{self.path}{self.name}"

    @property
    def identity(self) -> str:
        """The ARN that GetCallerIdentity returns. A session's ARN omits the role's path."""
        if self.kind == "user":
            return self.arn
        return f"arn:aws:sts::{self.account}:assumed-role/{self.name}/{self.session}"


@dataclass(frozen=True)
class Key:
    """A symmetric encryption key. Aliases include the prefix `alias/`."""

    arn: str
    aliases: tuple[str, ...] = ()

    @property
    def account(self) -> str:
        return self.arn.split(":")[4]


@dataclass(frozen=True)
class Request:
    """One API call, such as `Decrypt`. `ReEncrypt` uses the same key and context on both sides."""

    caller: Caller
    operation: str
    context: Mapping[str, str] = field(default_factory=dict)
    alias: str | None = None


class Verdict(Enum):
    ALLOW = "allow"
    DENY = "deny"
    EITHER = "either"


@dataclass(frozen=True)
class Decision:
    """A verdict, with the indexes of the statements that apply or may apply."""

    verdict: Verdict
    allows: tuple[int, ...]
    denies: tuple[int, ...]


class Truth(IntEnum):
    """Three-valued logic, in which `min` is AND and `max` is OR."""

    NO = 0
    MAYBE = 1
    YES = 2

    def negated(self) -> "Truth":
        return Truth(Truth.YES - self)


def refusal(policy: Json) -> str | None:
    """Returns why AWS refuses the policy, or None. Assumes that every named principal exists."""
    text = json.dumps(policy, ensure_ascii=False)
    if len(text.encode()) > MAX_POLICY_BYTES:
        return "the policy is too long"
    if max(text) > "\xff":
        return "the policy has a character outside Latin-1"
    if policy.get("Version", "2008-10-17") not in ("2008-10-17", "2012-10-17"):
        return "unknown Version"
    statements = _list(policy.get("Statement", []))
    if not statements:
        return "the policy has no statement"
    return next((fault for statement in statements for fault in _faults(statement)), None)


def evaluate(policy: Json, key: Key, request: Request) -> Decision:
    """Decides a request under a policy that AWS accepts."""
    actions = ["ReEncryptFrom", "ReEncryptTo"] if request.operation == "ReEncrypt" else [request.operation]
    allowed = Truth.YES if request.caller.account == key.account else Truth.MAYBE
    matched: dict[str, set[int]] = {"Allow": set(), "Deny": set()}
    for action in actions:
        found = {"Allow": Truth.NO, "Deny": Truth.NO}
        for index, statement in enumerate(_list(policy["Statement"])):
            effect = statement["Effect"]
            if applies := _applies(policy, statement, key, request, action):
                found[effect] = max(found[effect], applies)
                matched[effect].add(index)
        allowed = min(allowed, found["Allow"], found["Deny"].negated())
    verdict = {Truth.NO: Verdict.DENY, Truth.MAYBE: Verdict.EITHER, Truth.YES: Verdict.ALLOW}[allowed]
    return Decision(verdict, tuple(sorted(matched["Allow"])), tuple(sorted(matched["Deny"])))


def _faults(statement: Json) -> Iterator[str]:
    if unknown := statement.keys() - ELEMENTS:
        yield f"unknown element {min(unknown)}"
    if statement.get("Effect") not in ("Allow", "Deny"):
        yield "Effect must be Allow or Deny"
    for name in ("Principal", "Action", "Resource"):
        if name in statement and "Not" + name in statement:
            yield f"a statement has both {name} and Not{name}"
    if "Principal" not in statement and "NotPrincipal" not in statement:
        yield "a statement has no principal"
    yield from (f"invalid principal {p}" for p in _principals(statement) if not PRINCIPAL.fullmatch(p))
    for operator, name, _ in _conditions(statement):
        if not OPERATOR.fullmatch(operator):
            yield f"unknown operator {operator}"
        if operator.startswith("ForAllValues:") and name.startswith((CONTEXT_PAIR, "aws:requesttag/")):
            yield "OverlyPermissiveCondition"


def _applies(policy: Json, statement: Json, key: Key, request: Request, action: str) -> Truth:
    facts = _facts(key, request)
    # Older versions of the language read `${...}` as plain text.
    variables = facts if policy.get("Version") == "2012-10-17" else None
    return min(
        _principal_applies(statement, request.caller),
        _element_applies(statement, "Action", f"kms:{action}"),
        _element_applies(statement, "Resource", key.arn),
        *(_condition_holds(*condition, facts, variables) for condition in _conditions(statement)),
    )


def _principal_applies(statement: Json, caller: Caller) -> Truth:
    listed = set(_principals(statement))
    named = bool(listed & {"*", caller.arn, caller.identity})
    account_named = bool(listed & {caller.account, f"arn:aws:iam::{caller.account}:root"})
    denies = statement["Effect"] == "Deny"
    if "Principal" in statement:
        return _truth(named or (denies and account_named))
    if "*" in listed:
        return Truth.NO
    if not denies:
        # AWS is withdrawing Allow with NotPrincipal, and does not say whether KMS still supports it.
        return Truth.NO if named else Truth.MAYBE
    # A service may check the account, the role and the session in turn. Only a caller with all of them
    # listed is certain to be exempt, and listing a role does not exempt the role's other sessions.
    if caller.identity not in listed:
        return Truth.YES
    return Truth.NO if account_named and caller.arn in listed else Truth.MAYBE


def _element_applies(statement: Json, name: str, value: str) -> Truth:
    """Matches Action or Resource. A statement that omits the element has no effect."""
    fold = str.lower if name == "Action" else str
    patterns = _list(statement.get(name, statement.get("Not" + name, [])))
    matches = any(_like(fold(pattern), fold(value), None) for pattern in patterns)
    return _truth(matches != ("Not" + name in statement))


def _facts(key: Key, request: Request) -> dict[str, list[str]]:
    """Returns the request's values by lowercase condition key. An absent key has no values."""
    caller = request.caller
    facts = {
        "aws:principalarn": [caller.arn],
        "aws:principalaccount": [caller.account],
        "aws:principaltype": ["User" if caller.kind == "user" else "AssumedRole"],
        "aws:principalisawsservice": ["false"],
        "aws:resourceaccount": [key.account],
        "aws:securetransport": ["true"],
        "aws:username": [caller.name] if caller.kind == "user" else [],
        "kms:calleraccount": [caller.account],
        "kms:encryptioncontextkeys": list(request.context),
        "kms:requestalias": [request.alias] if request.alias else [],
        # The guide lists this key for identity policies only. A key policy's author means the same by it.
        "kms:resourcealiases": list(key.aliases),
        "kms:viaservice": [],
    }
    for name, value in request.context.items():
        facts.setdefault(CONTEXT_PAIR + name.lower(), []).append(value)
    return facts


def _condition_holds(
    operator: str,
    name: str,
    wanted: list[str],
    facts: Mapping[str, list[str]],
    variables: Mapping[str, list[str]] | None,
) -> Truth:
    parts = OPERATOR.fullmatch(operator)
    assert parts, f"AWS refuses the operator {operator}"
    if parts["unmodeled"] or not (name in facts or name.startswith((CONTEXT_PAIR, "aws:principaltag/"))):
        return Truth.MAYBE
    values = facts.get(name, [])
    if name in MULTIVALUED_KEYS:
        if not parts["set"] and parts["test"] != "Null":
            return Truth.MAYBE
        readings = [values]
    else:
        # Of two context keys that differ only in case, AWS may pick either. An empty value may count as null.
        readings = [[value] for value in values] + ([[]] if not values or "" in values else [])
    results = {_operator_holds(parts, wanted, reading, variables) for reading in readings}
    return results.pop() if len(results) == 1 else Truth.MAYBE


def _operator_holds(
    parts: re.Match[str], wanted: list[str], values: list[str], variables: Mapping[str, list[str]] | None
) -> Truth:
    test, negated = parts["test"].replace("Not", ""), "Not" in parts["test"]
    if test == "Null":
        return Truth.MAYBE if parts["set"] else _truth(json.dumps(not values) in wanted)
    if not values:
        if parts["set"] == "ForAnyValue":
            # ForAnyValue is false without the key, and IfExists is true.
            return Truth.MAYBE if parts["if_exists"] else Truth.NO
        return _truth(bool(parts["set"] or parts["if_exists"] or negated))
    results = [_any(_compare(test, pattern, value, variables) for pattern in wanted) for value in values]
    if negated:
        results = [result.negated() for result in results]
    return min(results) if parts["set"] == "ForAllValues" else max(results)


def _compare(test: str, pattern: str, value: str, variables: Mapping[str, list[str]] | None) -> Truth:
    if test.startswith("Arn"):
        patterns, components = pattern.split(":", 5), value.split(":", 5)
        if len(patterns) < 6 or len(components) < 6 or "${" in "".join(patterns[:5]):
            return Truth.MAYBE
        return _truth(all(_like(p, c, variables) for p, c in zip(patterns, components, strict=True)))
    flags = re.IGNORECASE if test == "StringEqualsIgnoreCase" else re.NOFLAG
    return _truth(_like(pattern, value, variables, wildcards=test == "StringLike", flags=flags))


def _like(
    pattern: str,
    value: str,
    variables: Mapping[str, list[str]] | None,
    wildcards: bool = True,
    flags: re.RegexFlag = re.NOFLAG,
) -> bool:
    expression = ""
    for token in re.findall(r"\$\{[^}]+\}|." if variables else ".", pattern, re.DOTALL):
        if variables and len(token) > 1:
            name = token[2:-1].lower()
            replacement = [name] if name in ("*", "?", "$") else variables.get(name)
            if not replacement:
                return False
            expression += re.escape(replacement[0])
        elif wildcards and token in "*?":
            expression += ".*" if token == "*" else "."
        else:
            expression += re.escape(token)
    return re.fullmatch(expression, value, flags | re.DOTALL) is not None


def _principals(statement: Json) -> list[str]:
    element = statement.get("Principal") or statement.get("NotPrincipal", {})
    return [element] if isinstance(element, str) else _list(element.get("AWS", []))


def _conditions(statement: Json) -> Iterator[tuple[str, str, list[str]]]:
    """Yields each condition's operator, lowercase key and values."""
    for operator, block in statement.get("Condition", {}).items():
        for name, values in block.items():
            yield operator, name.lower(), [v if isinstance(v, str) else json.dumps(v) for v in _list(values)]


def _list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _truth(value: bool) -> Truth:
    return Truth.YES if value else Truth.NO


def _any(values: Iterable[Truth]) -> Truth:
    return max(values, default=Truth.NO)
