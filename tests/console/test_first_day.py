"""Two services in one browser, and what a page change resets."""

from playwright.sync_api import expect

from console.site import AT, PASSWORD, SAN, site
from console.window import desk
from harness import programs, wait


def test_two_services_of_a_host_keep_their_sessions_and_a_new_page_starts_clean(context):
    with site(context) as there, desk(there) as people:
        there.add("anna", "administrator")
        window = people.window("anna", height=500)

        data, cli = context.directory / "branch", str(programs.directory() / "sanctum")
        there.san.run([cli, "setup", "--non-interactive", "--role", "branch", "--data-dir", str(data), "--console", f"{SAN}:7270"])
        there.san.start([str(programs.directory() / "sanctumd"), "run", "--data-dir", str(data), "--run-dir", str(data / "run")])
        add_user = [cli, "--socket", str(data / "api.sock"), "user", "create", "ben", "--role", "administrator", "--password-stdin"]
        wait.until("the second service has a user", lambda: there.san.run(add_user, stdin=PASSWORD, check=False).returncode == 0)
        other = type(window)(window.context, f"https://{SAN}:7270")
        other.page.goto(f"http://{SAN}:7270")
        assert other.page.url.startswith("https://")
        other.sign_in("Ben")

        window.page.goto(f"{AT}/#/people")
        window.page.reload()
        window.act("anna", "Delete")
        window.confirm("Delete")
        window.sees("last administrator")
        content = window.page.locator("#content")
        content.evaluate("(main) => main.scrollTo(0, 100)")
        expect(content).to_have_js_property("scrollTop", 100)
        window.press("Dashboard")
        window.sees("Recent events")
        window.misses("last administrator")
        expect(content).to_have_js_property("scrollTop", 0)
