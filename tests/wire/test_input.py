"""Names, sizes and addresses as people type them, and changes to a running SAN."""

import subprocess

import pytest

from harness import ports, wait
from harness.cli import CommandFailed
from harness.model import MIB
from harness.runner import case
from initiator.login import Options
from initiator.session import discover
from wire.support import isid, log_in, options, own, read, refused, sanctum, serve, simple

DENIED = (0x0202, 0x0203)


@case(needs=("sanctum",))
def test_a_deny_rule_denies_or_is_refused(context):
    cli, target, name = sanctum(context).cli, serve(context, simple("rules")), "iqn.2026-12.test:host"
    for typed in (f"InitiatorName={name}", f"{name} ", name.upper(), f"{name}2,{name}", "ALL"):
        cli.run("access", "add", target.name, "deny", "--initiator", typed, "--position", "1")
        assert refused(context, options(target.name, name)) in DENIED, typed
        for _ in cli.rules(target.name)[1:]:
            cli.remove_rule(target.name, 1)
    for typed in ("host.example.com", "10.0.0.5"):
        with pytest.raises(CommandFailed, match="invalid access rule"):
            cli.run("access", "add", target.name, "deny", "--initiator", typed)


@case(needs=("sanctum",))
def test_a_rule_can_be_edited_and_the_history_is_exact(context):
    cli, target = sanctum(context).cli, serve(context, simple("edit"))
    cli.run("access", "add", target.name, "allow", "--network", " 10.0.0.0/255.255.255.0 ")
    assert "from 10.0.0.0/24" in str(cli.history())
    cli.run("access", "update", target.name, "1", "--action", "deny")
    assert refused(context, options(target.name)) in DENIED
    assert len(cli.rules(target.name)) == 2


@case(needs=("sanctum",))
def test_sizes_are_read_alike_by_commands_and_documents(context):
    cli = sanctum(own(context)).cli
    for number, (typed, size) in enumerate({"8.3 MiB": 8.3 * MIB, "1.2G": 1.2 * 2**30, "2Gi": 2**31}.items()):
        cli.run("device", "create", "image", f"d{number}", "--size", typed)
        assert cli.device(f"d{number}")["size"] == pytest.approx(size, abs=4096)
    device = '[[iscsi.device]]\nname = "typed"\nkind = "ram"\nsize = "8M"\n'
    target = '[[iscsi.target]]\nname = "IQN.2026-12.Test:Upper"\n'
    cli.apply(f"{cli.settings()['text']}\n{device}{target}")
    assert cli.device("typed")["size"] == 8 * MIB
    assert [target["name"] for target in cli.targets()] == ["iqn.2026-12.test:upper"]


@case(needs=("sanctum",))
def test_an_image_of_an_odd_size_is_refused_with_the_remedy(context):
    path = context.directory / "odd.img"
    path.write_bytes(bytes(MIB + 100))
    with pytest.raises(CommandFailed, match="truncate"):
        sanctum(context).cli.run("device", "create", "image", "odd", "--existing", "--path", str(path))


@case(needs=("sanctum",))
def test_a_virtual_machine_with_a_blank_in_its_name_logs_in(context):
    target = serve(context, simple("blank"))
    read(log_in(context, target, "iqn.2008-11.org.linux-kvm:Windows 10"), 0, 1)


@case(needs=("sanctum",))
def test_a_rollback_keeps_the_size_of_a_grown_device(context):
    cli = sanctum(own(context)).cli
    cli.run("device", "create", "image", "grown", "--size", "8M")
    before = cli.settings()["generation"]
    cli.grow("grown", 16 * MIB)
    cli.run("target", "create", "iqn.2026-12.test:later")
    assert "keeps its size" in str(cli.roll_back(before))
    assert (cli.device("grown")["size"], cli.targets()) == (16 * MIB, [])


@case(needs=("sanctum",))
def test_a_disk_keeps_its_serial_number_and_naa(context):
    server, naa, target = sanctum(own(context)), "60000000000000000e00000000010001", "iqn.2026-12.test:old"
    create = ("device", "create", "image", "--size", "8M")
    server.cli.run(*create, "old", "--serial", "beaf11", "--naa", naa)
    for same in (("--serial", "beaf11"), ("--naa", f"naa.{naa.upper()}")):
        with pytest.raises(CommandFailed, match="old"):
            server.cli.run(*create, "copy", *same)
    with pytest.raises(CommandFailed, match="1 to 64"):
        server.cli.run(*create, "long", "--serial", "x" * 65)
    server.cli.run("target", "create", target)
    server.cli.add_lun(target, "old", 0)
    server.cli.run("access", "add", target, "allow")
    inquiry = ["iscsi-inq", "-e", "1", "-c", "128", server.url(target, 0)]
    assert "[beaf11]" in subprocess.run(inquiry, capture_output=True, text=True, timeout=20).stdout
    assert naa in server.cli.table("device", "show", "old")


@case(needs=("sanctum",))
def test_discovery_advertises_only_reachable_addresses(context):
    context = own(context)
    server, target = sanctum(context), serve(context, simple("advertised"))

    def advertised():
        asking = Options(ports.iqn("asker"), isid=isid(), session_type="Discovery")
        return [address.split(",")[0] for address in discover(server.host, server.port, asking)[target.name]]

    server.cli.run("portal", "add", "six", f"[::]:{ports.free_port()}")
    assert advertised() == [f"{server.host}:{server.port}"]
    first = server.cli.portals()[0]["name"]
    server.cli.run("portal", "update", first, "--advertise", "192.0.2.7:13260")
    assert advertised() == ["192.0.2.7:13260"]


@case(needs=("sanctum",))
def test_another_image_at_the_same_path_is_not_served(context):
    server, pool = sanctum(own(context)), context.directory / "pool"
    pool.mkdir()
    server.cli.run("device", "create", "image", "vm", "--size", "8M", "--path", str(pool / "vm.img"))
    server.stop()
    pool.rename(context.directory / "unmounted")
    pool.mkdir()
    (pool / "vm.img").write_bytes(bytes(8 * MIB))
    server.start()
    assert "refers to a different disk" in str(server.cli.device("vm"))
    assert [file.name for file in pool.iterdir()] == ["vm.img"]


@case(needs=("sanctum",))
def test_an_image_that_is_replaced_while_it_is_served_is_reported(context):
    cli, path, backup = sanctum(own(context)).cli, context.directory / "vm.img", context.directory / "backup.img"
    cli.run("device", "create", "image", "vm", "--size", "8M", "--path", str(path))
    backup.write_bytes(bytes(8 * MIB))
    backup.rename(path)
    with pytest.raises(CommandFailed, match="still use the old file"):
        cli.load("vm")
    wait.until("an event", lambda: "image-replaced" in str(cli.events()), 60, step=0.5)


@case(needs=("sanctum",))
def test_mistakes_that_are_hard_to_see_are_named(context):
    server, target = sanctum(context), serve(context, simple("unseen"))
    cli = server.cli
    for line, name in (("name = \u201csan\u201d", "U\\+201C"), ('name\u00a0= "san"', "U\\+00A0")):
        with pytest.raises(CommandFailed, match=name):
            cli.diff(f"version = 1\n[service]\n{line}\n")
    with pytest.raises(CommandFailed, match="0.0.0.0/0"):
        cli.run("access", "add", target.name, "deny", "--network", "0.0.0.0")
    with pytest.raises(CommandFailed, match="uses this port"):
        cli.run("portal", "add", "everywhere", f"0.0.0.0:{server.port}")
    add = [cli.program, "--socket", cli.socket, "chap", "add", "blank", "--secret-stdin"]
    assert b"ends with a space" in subprocess.run(add, input=b"test-only-secret \r\n", capture_output=True).stderr
    cli.remove_account("blank")
