"""The order of commands over all connections, and what is sent twice or damaged."""

from __future__ import annotations

from harness.runner import Context, case, expect, expect_equal
from initiator import pdu as wire
from initiator import scsi
from initiator.connection import Closed
from initiator.links import DATA_DIGEST
from initiator.pdu import FINAL, NO_TAG
from initiator.session import ABORT_TASK_SET, CLEAR_TASK_SET
from recovery.support import BLOCK, another, blocks, first, ordered, read, target, write


@case(needs=("sanctum",))
def test_order_over_connections(context: Context) -> None:
    """MC: writes of one block, sent in the worst order over three connections, leave what the last one wrote."""
    links = [first(context, target(context))]
    links += [another(context, links[0], cid) for cid in (1, 2)]
    contents = [blocks(1) for _ in range(24)]
    commands = [ordered(links[0].command(scsi.write10(7, 1), data, immediate_data=BLOCK)) for data in contents]
    # Each connection sends its own in order; the first commands come last.
    for place in (2, 1, 0):
        for command in commands[place::3]:
            links[place].send(command)
    for place, link in enumerate(links):
        for command in commands[place::3]:
            expect_equal(link.result(command).status, scsi.GOOD, "status")
    expect_equal(read(links[1], 7, 1), contents[-1], "what the last one wrote")


@case(needs=("sanctum",))
def test_many_at_once(context: Context) -> None:
    """Four connections that write and read at once, larger blocks than go along with a command among them."""
    links = [first(context, target(context))]
    links += [another(context, links[0], cid) for cid in (1, 2, 3)]
    for round_ in range(6):
        contents = [blocks(8) for _ in links]
        commands = [link.command(scsi.write10(100 * place, 8), contents[place]) for place, link in enumerate(links)]
        for link, command in reversed(list(zip(links, commands, strict=True))):
            link.send(command)
        for link, data in zip(links, contents, strict=True):
            link.supply(link.expect(wire.R2T), data)
            expect_equal(link.expect(wire.SCSI_RESPONSE).bhs[3], scsi.GOOD, f"status in round {round_}")
        for place, link in enumerate(links):
            other = (place + round_) % len(links)
            expect_equal(read(link, 100 * other, 8), contents[other], "what another connection wrote")


@case(needs=("sanctum",))
def test_inadvertent_retry(context: Context) -> None:
    """ER 1.1: a command that comes again while it is under way is ignored."""
    link = first(context, target(context, level=1), level=1)
    data = blocks(2)
    command = link.send(link.command(scsi.write10(0, 2), data))
    r2t = link.expect(wire.R2T)
    link.send(command)
    link.supply(r2t, data)
    expect_equal(link.expect(wire.SCSI_RESPONSE).bhs[3], scsi.GOOD, "status")
    expect_equal(read(link, 0, 2), data, "what was written; nothing else came for the second one")


@case(needs=("sanctum",))
def test_retry_after_a_digest_error(context: Context) -> None:
    """ER 1.2: a command whose data is damaged is rejected and comes again; those behind it wait."""
    link = first(context, target(context, level=1), level=1, HeaderDigest="CRC32C", DataDigest="CRC32C")
    data = blocks(1)
    damaged = link.command(scsi.write10(0, 1), data, immediate_data=BLOCK)
    behind = ordered(link.command(scsi.read10(0, 1), expect_in=BLOCK))
    link.send_damaged(damaged, 100)
    expect_equal(link.expect(wire.REJECT).bhs[2], DATA_DIGEST, "reason")
    link.send(behind)
    link.send(damaged)
    expect_equal(link.result(damaged).status, scsi.GOOD, "status of the retry")
    expect_equal(link.result(behind).good().data, data, "what the command behind it read")


@case(needs=("sanctum",))
def test_a_damaged_header(context: Context) -> None:
    """A PDU with a wrong header digest is as if it had been lost: the connection goes on, and the command comes again."""
    link = first(context, target(context, level=1), level=1, HeaderDigest="CRC32C", DataDigest="CRC32C")
    data = blocks(1)
    write(link, 3, data)
    lost = link.command(scsi.read10(3, 1), expect_in=BLOCK)
    link.send_damaged(lost, 17)
    behind = link.send(link.command(scsi.test_unit_ready()))
    link.send(lost)
    expect_equal(link.result(lost).good().data, data, "what the retry reads")
    expect_equal(link.result(behind).status, scsi.GOOD, "the one behind it")
    # Of a Data-Out PDU as well: the R2T comes again.
    more = blocks(4)
    command = link.send(link.command(scsi.write10(8, 4), more))
    r2t = link.expect(wire.R2T)
    link.send_damaged(link.data_out(r2t, more, 0, BLOCK, 0, final=False), 17)
    link.send(link.data_out(r2t, more, BLOCK, 4 * BLOCK, 1))
    again = link.expect(wire.R2T)
    expect_equal((again.u32(36), again.u32(40), again.u32(44)), (1, 0, 4 * BLOCK), "R2TSN and what is asked for")
    link.supply(again, more)
    expect_equal(link.result(command).status, scsi.GOOD, "the write")
    expect_equal(read(link, 8, 4), more, "what it wrote")


@case(seconds=60, needs=("sanctum",))
def test_a_damaged_length(context: Context) -> None:
    """Answers to pings that a damaged length covers are no sign of life: the connection ends, and another one goes on."""
    link = first(context, target(context), HeaderDigest="CRC32C", DataDigest="CRC32C")
    data = blocks(1)
    write(link, 3, data)
    lost = link.command(scsi.read10(3, 1), expect_in=BLOCK)
    # No data becomes 1,024 bytes: twenty answers to pings.
    link.send_damaged(lost, 6)
    try:
        said = link.receive(seconds=45)
    except Closed:
        link = another(context, link, link.options.cid)
    else:
        raise AssertionError(f"opcode {said.opcode:#x} in place of the end")
    expect_equal(link.result(link.send(lost)).good().data, data, "what the retry reads")


@case(needs=("sanctum",))
def test_damaged_data_is_asked_for_again(context: Context) -> None:
    """A piece of a write with a wrong data digest costs a Reject and another R2T, and nothing else."""
    link = first(context, target(context, level=1), level=1, HeaderDigest="CRC32C", DataDigest="CRC32C")
    data = blocks(4)
    command = link.send(link.command(scsi.write10(0, 4), data))
    r2t = link.expect(wire.R2T)
    link.send(link.data_out(r2t, data, 0, BLOCK, 0, final=False))
    link.send_damaged(link.data_out(r2t, data, BLOCK, 2 * BLOCK, 1, final=False), 90)
    expect_equal(link.expect(wire.REJECT).bhs[2], DATA_DIGEST, "reason")
    link.send(link.data_out(r2t, data, 2 * BLOCK, 4 * BLOCK, 2))
    again = link.expect(wire.R2T)
    expect_equal((again.u32(40), again.u32(44)), (BLOCK, 3 * BLOCK), "what is missing")
    expect(again.ttt != r2t.ttt, "a tag of its own")
    link.supply(again, data)
    expect_equal(link.result(command).status, scsi.GOOD, "the write")
    expect_equal(read(link, 0, 4), data, "what it wrote")


@case(needs=("sanctum",))
def test_a_function_waits_for_commands(context: Context) -> None:
    """ABORT TASK SET overtakes a write on another connection: it is answered once the write has come, which is over then."""
    link = first(context, target(context))
    other = another(context, link, 1)
    before = read(link, 0, 8)
    write_ = other.command(scsi.write10(0, 8), blocks(8))
    tag = link.manage(ABORT_TASK_SET)
    try:
        early = link.receive(0.2)
    except TimeoutError:
        early = None
    expect(early is None, f"an answer while the write was on its way: {early}")
    other.send(write_)
    r2t = other.expect(wire.R2T)
    expect_equal(link.expect(wire.TASK_MANAGEMENT_RESPONSE).itt, tag, "the answer")
    other.supply(r2t, blocks(8))
    other.run(scsi.test_unit_ready()).good()
    expect_equal(read(link, 0, 8), before, "what lies there")


@case(needs=("sanctum",))
def test_an_answer_behind_others(context: Context) -> None:
    """The answer to ABORT TASK SET comes when the initiator has told that it has what went out over other connections."""
    link = first(context, target(context))
    other = another(context, link, 1)
    other.send(other.command(scsi.test_unit_ready()))
    told = other.exp_stat_sn
    other.expect(wire.SCSI_RESPONSE)
    # The other one says that it has that answer only when it is asked.
    other.exp_stat_sn = told
    tag = link.manage(ABORT_TASK_SET)
    try:
        early = link.receive(0.2)
    except TimeoutError:
        early = None
    expect(early is None, f"an answer before the other one was acknowledged: {early}")
    other.exp_stat_sn = told + 1
    other.send(other.command(scsi.test_unit_ready()))
    expect_equal(link.expect(wire.TASK_MANAGEMENT_RESPONSE).itt, tag, "the answer")


@case(needs=("sanctum",))
def test_a_function_waits_for_what_it_is_about(context: Context) -> None:
    """MC: ABORT TASK SET that overtakes a write on another connection is answered once that has come, and the write is void."""
    one = first(context, target(context))
    two = another(context, one, 1)
    before = blocks(8)
    for lba in range(0, 8, 2):
        write(one, lba, before[lba * BLOCK : (lba + 2) * BLOCK])
    data = blocks(8)
    late = two.command(scsi.write10(0, 8), data)
    tag = one.manage(ABORT_TASK_SET)
    try:
        early = one.receive(0.2)
    except TimeoutError:
        early = None
    expect(early is None, f"an answer while the write was on its way: {early}")
    two.send(late)
    expect_equal(one.expect(wire.TASK_MANAGEMENT_RESPONSE).itt, tag, "the answer")
    two.supply(two.expect(wire.R2T), data)
    two.run(scsi.test_unit_ready()).good()
    expect_equal(read(one, 0, 8), before, "what is on the disk")


@case(needs=("sanctum",))
def test_a_function_spares_what_was_sent_after_it(context: Context) -> None:
    """MC: a write that overtakes ABORT TASK SET or CLEAR TASK SET on another connection goes on; the one before it ends."""
    for function in (ABORT_TASK_SET, CLEAR_TASK_SET):
        one = first(context, target(context))
        two = another(context, one, 1)
        void, data = blocks(2), blocks(2)
        two.send(two.command(scsi.write10(0, 2), void))
        asked_before = two.expect(wire.R2T)
        request = wire.request(wire.TASK_MANAGEMENT, FINAL | function, one.tag(), 1, immediate=True)
        late = one.stamp(request.put(20, NO_TAG))
        after = two.send(two.command(scsi.write10(2, 2), data))
        asked_after = two.expect(wire.R2T)
        one.send(late)
        answer = one.expect(wire.TASK_MANAGEMENT_RESPONSE)
        expect_equal((answer.itt, answer.bhs[2]), (late.itt, 0), "the answer")
        two.supply(asked_before, void)
        two.supply(asked_after, data)
        expect_equal(two.result(after).status, scsi.GOOD, "status of the later write")
        expect_equal(read(one, 0, 4), bytes(2 * BLOCK) + data, "what is on the disk")
