"""AssumeRoleWithWebIdentity, the console's sign-in and `quorate login`, against a provider on loopback.

usage: sign_in.py QUORATE
"""

import hmac
import html
import json
import os
import re
import subprocess
import sys
import time

import boto3
import botocore.config
import requests
from issuer import SECRET, Issuer, create_role, encode
from oci import refused

ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
WITHOUT_KEYS = {name: value for name, value in os.environ.items() if "ACCESS_KEY" not in name}
iam, sts, issuer = boto3.client("iam"), boto3.client("sts", config=botocore.config.Config(retries={"max_attempts": 0})), Issuer()
issuer.register(iam, [])
ROLE = issuer.role(iam, "deploy", "sub", "repo:team/*", ["IAMReadOnlyAccess"])


def quorate(*words, env=None):
    return subprocess.run([sys.argv[1], *words], env=env, stdout=subprocess.PIPE, text=True, check=True).stdout


def assume(token, role=ROLE, **more):
    keys = sts.assume_role_with_web_identity(RoleArn=role, RoleSessionName="job", WebIdentityToken=token, **more)["Credentials"]
    return boto3.Session(keys["AccessKeyId"], keys["SecretAccessKey"], keys["SessionToken"]).client("iam")


def tokens():
    assert issuer.thumbprint in refused("IDPCommunicationError", assume, token=issuer.token())
    iam.update_open_id_connect_provider_thumbprint(OpenIDConnectProviderArn=issuer.arn, ThumbprintList=[issuer.thumbprint.upper()])
    good = issuer.token(aud=["other", "sts.amazonaws.com"])
    assert assume(good + "\n").list_roles()["Roles"]
    refused("AccessDenied", assume(good).create_user, UserName="more")
    refused("ValidationError", assume, token=good, DurationSeconds=7200)
    head, claims, signature = good.split(".")
    symmetric = f"{encode({'alg': 'HS256', 'kid': issuer.kid})}.{claims}"
    forged = [
        f"{encode({'alg': 'none'})}.{claims}.",
        f"{symmetric}.{encode(hmac.digest(issuer.keys['keys'][1]['n'].encode(), symmetric.encode(), 'sha256'))}",
        f"{encode({'alg': 'ES256', 'kid': issuer.kid})}.{claims}.{signature}",
        f"{head}.{issuer.token(sub='repo:team/other').split('.')[1]}.{signature}",
        "not a token",
    ]
    wrong = [{"aud": "other"}, {"aud": None}, {"exp": None}, {"sub": None}, {"nbf": int(time.time()) + 600}, {"iss": issuer.url + "/other"}]
    wrong += [{"iat": None}, {"events": {"http://schemas.openid.net/event/backchannel-logout": {}}}]
    wrong += [{"azp": "console", "aud": aud} for aud in (None, [], 7)] + [{"azp": ["other", "console"]}]
    assume(issuer.token(azp="console", aud="other"))
    for token in forged + [issuer.token(**claims) for claims in wrong]:
        refused("InvalidIdentityToken", assume, token=token)
    refused("ExpiredTokenException", assume, token=issuer.token(exp=int(time.time()) - 600))
    refused("AccessDenied", assume, token=issuer.token(sub="repo:stranger/web", SUB="repo:team/web"))
    refused("AccessDenied", assume, token=good, role=ROLE + "-absent")
    refused("AccessDenied", assume, token=good, role=create_role(iam, "any-user", {"Effect": "Allow", "Action": "sts:*", "Principal": {"AWS": "*"}}, []))
    by_email = issuer.role(iam, "by-email", "email", "a@example.com", [])
    assume(issuer.token(email="a@example.com", email_verified=True), by_email)
    refused("AccessDenied", assume, token=issuer.token(email="a@example.com"), role=by_email)
    refused("AccessDenied", assume, token=issuer.token(EMAIL="a@example.com"), role=by_email)
    assume(issuer.token(access={"web": {"roles": ["ops"]}}), issuer.role(iam, "nested", "access.web.roles", "ops", []))
    denial = {"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {"StringLike": {f"{issuer.name}:sub": "*/web:*"}}}
    iam.put_role_policy(RoleName="deploy", PolicyName="revoke", PolicyDocument=json.dumps({"Statement": denial}))
    refused("AccessDenied", assume(good).list_roles)
    issuer.rotate()
    assume(issuer.token())
    refused("InvalidIdentityToken", assume, token=good)
    smuggled = requests.post(ENDPOINT, data=[("Action", "AssumeRoleWithWebIdentity"), ("Action", "GetCallerIdentity")], timeout=30)
    assert smuggled.status_code == 400, smuggled.text
    deadline = time.time() + 30
    audited = [
        ("Token expired", "ExpiredTokenException", issuer.token(exp=int(time.time()) - 600)),
        ("signature", "InvalidIdentityToken", good),
        ("repo:stranger/web", "AccessDenied", issuer.token(sub="repo:stranger/web")),
    ]
    for text, code, token in audited:
        while text not in (audit := quorate("audit", "--output", "json")):
            assert time.time() < deadline, audit
            # The audit log records only ten denials a second, and the calls above can exceed that.
            refused(code, assume, token=token)
            time.sleep(0.2)
        assert signature not in audit, audit


def exclusions_apply_to_withheld_and_unverified_claims():
    allow = {"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": {"Federated": issuer.arn}}
    cases = [
        ("Groups", {"hasgroups": True}),
        ("Groups", {"_claim_names": {"groups": "src1"}}),
        ("realm.roles", {"_claim_names": {"realm": "src1"}}),
        ("https://example.com/groups", {"_claim_names": {"https://example.com/groups": "src1"}}),
        ("email", {"email": "guest@example.com"}),
    ]
    for number, (claim, excluded) in enumerate(cases):
        guests = {f"{issuer.name}:{claim}": "guest*"}
        denial = [allow, {**allow, "Effect": "Deny", "Condition": {"StringLike": guests}}]
        negation = [{**allow, "Condition": {"StringNotLike": guests}}]
        for name, statements in [("denial", denial), ("negation", negation)]:
            trust = json.dumps({"Version": "2012-10-17", "Statement": statements})
            role = iam.create_role(RoleName=f"{name}-{number}", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
            assume(issuer.token(email="staff@example.com", _claim_names={"group": "src1"}), role)
            refused("AccessDenied", assume, token=issuer.token(**excluded), role=role)


def a_pinned_certificate_outside_the_chain_and_keys_by_hand():
    other = Issuer(appended=issuer.ca.read_text())
    other.register(iam, [issuer.thumbprint])
    role = other.role(iam, "offline", "sub", "repo:team/*", ["IAMReadOnlyAccess"])
    refused("IDPCommunicationError", assume, token=other.token(), role=role)
    (other.folder / "keys.json").write_text(json.dumps(other.keys))
    quorate("oidc", "keys", other.url, other.folder / "keys.json")
    session = assume(other.token(), role)
    session.list_roles()
    refused("AccessDenied", assume, token=other.token())
    iam.delete_open_id_connect_provider(OpenIDConnectProviderArn=other.arn)
    other.register(iam, [])
    refused("InvalidClientTokenId", session.list_roles)


def people():
    issuer.role(iam, "viewer", "realm.roles", "developers", ["ReadOnlyAccess"])
    secret = issuer.folder / "secret"
    secret.write_text(SECRET + "\r\n")
    roles = ["--claim", "realm.roles", "--role", "developers=viewer", "--role", "cn=x=deploy"]
    quorate("oidc", "sign-in", issuer.url, "--client-id", "console", "--client-secret-file", secret, *roles)
    browser = requests.Session()
    browser.trust_env, browser.verify = False, str(issuer.ca)
    assert f"Sign in with {issuer.name}" in browser.get(f"{ENDPOINT}/console/").text
    start = f"{ENDPOINT}/console/oidc/start?next=/console/images"
    person = {"sub": "7", "email": "dev@example.com", "email_verified": True, "realm": {"roles": ["developers"]}}
    for wrong in [{"realm": {"roles": ["sales"]}}, {"realm": {"roles": ["cn=x"]}}, {"nonce": "other"}, {"aud": "sts.amazonaws.com"}]:
        issuer.person = {**person, **wrong}
        assert browser.get(start).status_code == 401, wrong
    for more, text in [
        ({"aud": ["console", "other"]}, "also for the audience other"),
        ({"realm": None, "_claim_names": {"realm": {"roles": "src1"}}}, "too many groups"),
        ({"email": None, "tid": "1", "preferred_username": "ada@example.com"}, "ada@example.com,7"),
    ]:
        issuer.person = {**person, **more}
        assert text in browser.get(start).text, more
    issuer.person = person
    page = browser.get(start)
    assert page.url.endswith("/console/images") and "dev@example.com" in page.text and "quorate image push" in page.text, page.text
    assert requests.get(page.history[-1].url, timeout=30).status_code == 401, "another browser cannot finish the sign-in"

    login = subprocess.Popen([sys.argv[1], "login", "--no-browser"], env=WITHOUT_KEYS, stderr=subprocess.PIPE, text=True)
    question = browser.get(next(line for line in login.stderr if "http" in line).strip()).text
    code = browser.get(html.unescape(re.search('href="(http://127[^"]+)"', question)[1])).url.split("code=")[1]
    assert login.wait(30) == 0
    assert requests.post(f"{ENDPOINT}/console/oidc/token", data={"code": code, "verifier": "guess"}, timeout=30).status_code == 401
    assert issuer.url in quorate("oidc", "ls", env=WITHOUT_KEYS)
    config = issuer.folder / "config"
    config.write_text(f"[profile sso]\ncredential_process = {sys.argv[1]} login -o json\n")
    script = "import boto3; assert boto3.client('sts').get_caller_identity()['Arn'].endswith('viewer/dev@example.com')"
    subprocess.run([sys.executable, "-c", script], env={**WITHOUT_KEYS, "AWS_CONFIG_FILE": config, "AWS_PROFILE": "sso"}, check=True)
    quorate("logout", env=WITHOUT_KEYS)
    assert subprocess.run([sys.argv[1], "oidc", "ls"], env=WITHOUT_KEYS, check=False).returncode == 6


tokens()
exclusions_apply_to_withheld_and_unverified_claims()
a_pinned_certificate_outside_the_chain_and_keys_by_hand()
people()
