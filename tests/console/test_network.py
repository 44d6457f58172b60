"""Who comes in over the network, as what, and who does not."""

from __future__ import annotations

import json
import stat

from console.site import AT, PASSWORD, SAN, site
from harness import wait
from harness.runner import Context, case, expect, expect_equal

#: One request for each way to change something, with the least role that may.
CHANGES = (
    ("POST", "/portals", "operator"),
    ("PATCH", "/portals/x", "operator"),
    ("DELETE", "/portals/x", "operator"),
    ("PUT", "/portals/x/drain", "operator"),
    ("PUT", "/isns", "operator"),
    ("POST", "/targets", "operator"),
    ("POST", "/devices", "operator"),
    ("PATCH", "/devices/disk0", "operator"),
    ("POST", "/chap", "operator"),
    ("PUT", "/discovery", "operator"),
    ("DELETE", "/sessions/1", "operator"),
    ("POST", "/initiator/attachments", "operator"),
    ("POST", "/disks/x/wipe", "administrator"),
    ("DELETE", "/tasks/1", "operator"),
    ("POST", "/settings/apply", "administrator"),
    ("POST", "/settings/rollback", "administrator"),
    ("POST", "/settings/export", "administrator"),
    ("PUT", "/host/listen", "administrator"),
    ("PUT", "/host/console", "administrator"),
    ("POST", "/host/tokens", "administrator"),
    ("POST", "/users", "administrator"),
    ("PATCH", "/users/anna", "administrator"),
    ("DELETE", "/users/anna", "administrator"),
    ("POST", "/tokens", "administrator"),
    ("POST", "/cluster", "administrator"),
    ("POST", "/cluster/roles", "administrator"),
    ("POST", "/cluster/roles/x/move", "operator"),
    ("POST", "/cluster/machines", "administrator"),
    ("PUT", "/cluster/moves", "administrator"),
    ("POST", "/cluster/machines/x/ask", "operator"),
    ("POST", "/validation", "administrator"),
)
LISTINGS = (
    "/status", "/targets", "/devices", "/portals", "/isns", "/chap", "/discovery", "/sessions", "/events", "/tasks", "/settings",
    "/settings/history", "/initiator", "/initiator/attachments", "/disks", "/host", "/session",
)  # fmt: skip


@case(seconds=90)
def test_the_first_administrator(context: Context) -> None:
    """Made once, with a secret that only root can read; signed in then, with a cookie that no script reads."""
    with site(context) as there:
        browser = there.browser()
        expect_equal(browser.ask("GET", "/setup").json()["needed"], True, "before")
        file = there.data / "people/setup-secret"
        expect_equal(stat.S_IMODE(file.stat().st_mode), 0o600, "mode of the setup secret")
        begin = {"secret": "0" * 64, "user": "anna", "password": PASSWORD}
        expect_equal(browser.ask("POST", "/setup", begin).status, 401, "a guessed secret")
        begin["secret"] = file.read_text()
        short = browser.ask("POST", "/setup", {**begin, "password": "short"})
        expect("12 characters" in short.body, f"a short password: {short.body}")
        made = browser.ask("POST", "/setup", begin)
        expect_equal(made.json()["role"], "administrator", "role")
        cookie = next(line for line in made.headers.splitlines() if line.lower().startswith("set-cookie"))
        for part in ("__Host-sanctum=", "Secure", "HttpOnly", "SameSite=Strict", "Path=/"):
            expect(part in cookie, f"{part} in {cookie}")
        expect_equal(browser.ask("GET", "/session").status, 401, "the cookie alone")
        browser.guard = made.json()["guard"]
        expect_equal(browser.ask("GET", "/session").json()["name"], "anna", "who is signed in")
        expect(not file.exists(), "the setup secret is gone")
        expect_equal(there.browser("b").ask("POST", "/setup", begin).status, 409, "a second time")
        expect_equal(browser.ask("DELETE", "/session").status, 200, "signing out")
        expect_equal(browser.ask("GET", "/session").status, 401, "after it")


@case(seconds=90)
def test_another_sites_page_changes_nothing(context: Context) -> None:
    """A cookie alone changes nothing; one that somebody planted is not taken over; a new password ends sessions."""
    with site(context) as there:
        there.add("anna", "administrator")
        browser = there.signed_in("anna")
        guard, browser.guard = browser.guard, ""
        new = {"name": "evil", "role": "administrator"}
        for sent in ("", "0" * 64):
            browser.guard = sent
            expect_equal(browser.ask("POST", "/users", new).status, 401, f"with the guard {sent!r}")
            expect_equal(browser.ask("GET", "/status").status, 401, f"looking, with the guard {sent!r}")
        browser.guard = guard
        expect_equal(browser.ask("POST", "/tokens", {"name": "t", "role": "viewer"}).status, 200, "with it")

        planted = there.browser("planted")
        line = f"#HttpOnly_{SAN}\tFALSE\t/\tTRUE\t0\t__Host-sanctum\tplanted\n"
        planted.jar.write_text(f"# Netscape HTTP Cookie File\n{line}")
        planted.sign_in("anna").json()
        expect("planted" not in planted.jar.read_text(), "the session has an identity of its own")

        there.here("user", "set-password", "anna", "--password-stdin", stdin="another long sentence\n")
        expect_equal(browser.ask("GET", "/session").status, 401, "with the password of before")
        expect_equal(browser.sign_in("anna").status, 401, "signing in with it")
        expect_equal(browser.sign_in("anna", "another long sentence").status, 200, "with the new one")


@case(seconds=120)
def test_roles(context: Context) -> None:
    """A viewer changes nothing, an operator what is served; what is taken away counts at once."""
    with site(context) as there:
        for role in ("viewer", "operator", "administrator"):
            there.add(role, role)
        browsers = {role: there.signed_in(role) for role in ("viewer", "operator")}
        before = there.here("settings", "show")
        for method, path, least in CHANGES:
            refused = [role for role, browser in browsers.items() if browser.ask(method, path, {"x": 1}).status == 403]
            wanted = ["viewer"] if least == "operator" else ["viewer", "operator"]
            expect_equal(refused, wanted, f"who may not {method} {path}")
        expect_equal(there.here("settings", "show"), before, "the settings")
        for path in LISTINGS:
            expect_equal(browsers["viewer"].ask("GET", path).status, 200, f"a viewer looks at {path}")
        expect_equal(browsers["operator"].ask("GET", "/users").status, 403, "an operator looks at the users")
        there.here("user", "update", "operator", "--role", "viewer")
        expect_equal(browsers["operator"].ask("POST", "/portals", {}).status, 403, "once they are a viewer")
        there.here("user", "remove", "viewer")
        expect_equal(browsers["viewer"].ask("GET", "/status").status, 401, "once they are gone")


@case(seconds=120)
def test_guessing_is_slow(context: Context) -> None:
    """Many wrong passwords at once are hardly looked at; the name's owner comes in from elsewhere all the same."""
    with site(context) as there:
        there.add("anna", "viewer")
        body = json.dumps({"user": "anna", "password": "wrong wrong wrong"})
        words = "seq 60 | xargs -P 12 -I{} curl -sk -o /dev/null -w '%{http_code}\\n' -H 'content-type: application/json'"
        said = there.desk.run(["sh", "-c", f"{words} -d '{body}' {AT}/api/v1/session"], seconds=60).stdout.split()
        looked_at, refused = said.count("401"), said.count("429")
        expect_equal(looked_at + refused, 60, f"all answers: {said}")
        # Five at once, then one after 1, 2, 4, 8 … seconds.
        expect(looked_at <= 10, f"{looked_at} passwords were looked at")
        browser = there.browser()
        # Each wrong one that is looked at begins a longer pause.
        wrong = "wrong wrong wrong"
        wait.until("one more is looked at", lambda: browser.sign_in("anna", wrong).status == 401, 60, step=0.2)
        expect_equal(browser.sign_in("anna").status, 429, "the right one from there, at once")

        def owner() -> bool:
            words = ["curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", "-H", "content-type: application/json"]
            right = json.dumps({"user": "anna", "password": PASSWORD})
            return there.san.run([*words, "-d", right, f"{AT}/api/v1/session"]).stdout == "200"

        wait.until("the owner comes in from another address", owner, 15, step=0.5)
        context.note(f"{looked_at} of 60 looked at")


@case(seconds=120)
def test_a_remote_host_by_command_line(context: Context) -> None:
    """Made known by its key, then used like this one; a wrong key is refused, a token is given up."""
    with site(context) as there:
        there.add("anna", "operator")
        key = there.fingerprint()
        password = f"{PASSWORD}\n"
        add = ("host", "add", "san", SAN, "--user", "anna", "--password-file", "-")
        code, said = there.there(*add, "--fingerprint", "0" * 64, stdin=password)
        expect(code == 3 and key in said, f"a wrong key: {code} {said}")
        code, said = there.there(*add, stdin=password)
        expect(code == 2 and "--fingerprint" in said, f"without a key, and nobody to ask: {said}")
        code, said = there.there(*add, "--fingerprint", key, stdin="wrong\n")
        expect(code == 1 and "incorrect user name or password" in said, f"a wrong password: {said}")
        code, said = there.there(*add, "--fingerprint", key, stdin=password)
        expect(code == 0 and "an operator" in said, f"the right ones: {said}")
        file = there.directory / "config/sanctum/hosts.toml"
        expect_equal(stat.S_IMODE(file.stat().st_mode), 0o600, "mode of the hosts")

        code, said = there.there("--on", "san", "device", "create", "ram", "far", "--size", "16M")
        expect_equal(code, 0, f"a change from the desk: {said}")
        expect("far" in there.here("device", "list"), "seen there")
        expect("anna" in there.here("settings", "history"), "and by whom")
        expect_equal(there.there("host", "use", "san")[0], 0, "use")
        expect("far" in there.there("device", "list")[1], "without naming it")
        code, said = there.there("user", "list")
        expect(code == 1 and "an administrator" in said, f"not for an operator: {said}")
        expect_equal(there.there("host", "remove", "san")[0], 0, "remove")
        expect("anna-on" not in there.here("token", "list"), "the token is given up")
        expect_equal(there.there("--on", "san", "status")[0], 1, "it is forgotten")


@case(seconds=120)
def test_secrets_stay_secret(context: Context) -> None:
    """No password, token or hash in any listing, export, history or log."""
    with site(context) as there:
        there.add("anna", "administrator")
        browser = there.signed_in("anna")
        token = browser.ask("POST", "/tokens", {"name": "backup", "role": "viewer"}).json()["token"]
        kept = there.data / "people/people.json"
        expect_equal(stat.S_IMODE(kept.stat().st_mode), 0o600, "mode of the users")
        store = kept.read_text()
        hashes = [line.split('"')[3] for line in store.splitlines() if '"password"' in line or '"sum"' in line]
        expect_equal(len(hashes), 2, "what is kept of both")
        expect(token not in store and PASSWORD not in store, "the store has hashes alone")
        said = [browser.ask("GET", path).body for path in (*LISTINGS, "/users", "/tokens")]
        said += [browser.ask("POST", "/settings/export", {}).body, *(there.san.processes[-1].output().splitlines())]
        said += [path.read_text(errors="replace") for path in (there.data / "events").glob("*")]
        said += [path.read_text(errors="replace") for path in (there.data / "settings").rglob("*.toml")]
        for secret in (token, PASSWORD, browser.guard, *hashes):
            found = [text[:200] for text in said if secret in text]
            # Their own guard is told to who is signed in.
            expect(len(found) <= (secret == browser.guard), f"{secret[:12]}… in {found}")


@case(seconds=90)
def test_odd_requests(context: Context) -> None:
    """Without TLS, too large, to paths that are none: a clear answer, and nothing else."""
    with site(context) as there:
        there.add("anna", "administrator")
        plain = there.desk.run(["curl", "-s", f"http://{SAN}:7260/"], check=False).stdout
        expect("HTTPS" in plain, f"without TLS: {plain}")
        browser = there.browser()
        for path in ("/status", "/../../../etc/passwd", "/setup/../users", "/nothing", "/%75sers", "//users"):
            expect_equal(browser.ask("GET", path).status, 401, f"{path}, as nobody")
        signed = there.signed_in("anna")
        for path in ("/../../../etc/passwd", "/setup/../users", "/%75sers", "//users", "/users/"):
            expect_equal(signed.ask("GET", path).status, 404, path)
        large = '{"user":"' + "a" * (1 << 20) + '"}'
        # Over HTTP/2 curl complains that not all of it was taken.
        answer = browser.ask("POST", "/session", None, "--http1.1", data=large)
        expect_equal(answer.status, 413, "a megabyte of a name")
        for wrong in ("{", '{"user":1,"password":8675309}', "[]"):
            answer = browser.ask("POST", "/session", data=wrong)
            expect_equal(answer.code(), "invalid-request", wrong)
            expect("8675309" not in answer.body, "it does not repeat what might be a password")


@case(seconds=60)
def test_tests_can_be_given_up(context: Context) -> None:
    """Tests that wait for a portal that nobody has end when somebody says so, and others may begin."""
    with site(context) as there:
        there.add("anna", "administrator")
        anna = there.signed_in("anna")
        there.add("otto", "operator")
        otto = there.signed_in("otto")
        wanted = {"nodes": [], "disks": [{"portal": "10.44.0.99:3260"}], "consent": False}
        begun = anna.ask("POST", "/validation", wanted).json()["id"]
        task = anna.ask("GET", "/tasks").json()[-1]["id"]
        expect_equal(otto.ask("DELETE", f"/tasks/{task}").status, 403, "an operator cancels its task")
        expect(anna.ask("POST", "/validation", wanted).json()["id"] != begun, "a second run has its own report")
        expect_equal(anna.ask("DELETE", f"/validation/{begun}").status, 200, "given up")

        def ended() -> bool:
            view = anna.ask("GET", f"/validation/{begun}?after=1000").json()
            return bool(view["done"]) and "report" not in view

        wait.until("its end", ended, 20)
        expect_equal(anna.ask("DELETE", f"/validation/{begun}").status, 404, "there is nothing left to be given up")


@case(seconds=60)
def test_tokens_of_who_has_left_are_named(context: Context) -> None:
    """What an administrator has made for programs, also by way of other tokens, is told when they are removed."""
    with site(context) as there:
        there.add("anna", "administrator")
        there.add("bob", "administrator")
        words = (
            "host",
            "add",
            "san",
            SAN,
            "--user",
            "bob",
            "--password-file",
            "-",
            "--fingerprint",
            there.fingerprint(),
        )
        expect_equal(there.there(*words, stdin=f"{PASSWORD}\n")[0], 0, "bob's desk knows the host")
        code, said = there.there("--on", "san", "--output", "json", "token", "add", "first", "--role", "administrator")
        expect_equal(code, 0, said)
        token = json.loads(said)["token"]
        body = {"name": "second", "role": "administrator"}
        made = there.browser().ask("POST", "/tokens", body, "-H", f"authorization: Bearer {token}")
        expect_equal(made.status, 200, made.body)
        said = there.here("user", "remove", "bob")
        expect("first, second" in said, f"what bob may still know: {said}")


@case(seconds=90)
def test_who_is_put_out_hears_no_more(context: Context) -> None:
    """A stream of events ends soon after its session, its user, their right to it, or the token that it came with."""
    with site(context) as there:
        browsers = {}
        for user in ("leaves", "goes", "falls", "changes", "stays"):
            there.add(user, "administrator" if user == "stays" else "operator")
            browsers[user] = there.signed_in(user)
        token = json.loads(there.here("--output", "json", "token", "add", "program", "--role", "viewer"))["token"]
        shown = {who: ("-b", str(one.jar), "-H", f"x-sanctum-guard: {one.guard}") for who, one in browsers.items()}
        shown["program"] = ("-H", f"authorization: Bearer {token}")
        follow = ["curl", "-skiN", "--http1.1", "--max-time", "80", f"{AT}/api/v1/events/stream"]
        streams = {who: there.desk.start([*follow, *words]) for who, words in shown.items()}
        for who, stream in streams.items():
            wait.until(f"the stream of who {who}", lambda stream=stream: " 200" in stream.output(), 20)

        expect_equal(browsers["leaves"].ask("DELETE", "/session").status, 200, "signing out")
        there.here("user", "remove", "goes")
        there.here("user", "update", "falls", "--role", "viewer")
        there.here("user", "set-password", "changes", "--password-stdin", stdin="another long sentence\n")
        there.here("token", "remove", "program")
        stays = streams.pop("stays")
        for who, stream in streams.items():
            wait.until(f"the end of the stream of who {who}", lambda stream=stream: not stream.running(), 15)
        expect(stays.running(), "the stream of who stays has ended, too")
