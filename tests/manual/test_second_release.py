"""
The advice of evolution.md, switching.md and "A large state", through releases 1, 2, 1 and 2 of a bank.

To test more advice, write a function that returns the two releases, and add a row to ``ADVICE``.
"""

import enum
import functools
import json
from dataclasses import field, replace
from decimal import Decimal
from functools import cache, partial
from itertools import product
from types import SimpleNamespace

import msgspec
import pydantic
import pytest

import wal
from support.pages import printed, printed_function
from support.releases import (
    Receipt,
    Release,
    WrongStateError,
    as_marker,
    define,
    deploy,
    entry,
    in_machine_after_markers,
    in_storage,
)
from wal.stores import MemoryStore

EVOLUTION = "docs/evolution.md"


def printed_upgrade(name):
    exec(printed_function(EVOLUTION, name), names := {"Decimal": Decimal})
    return names[name]


def renamed(name, upgrade=dict):
    return wal.stored_as(f"{name}.2", upgrades={name: upgrade})


def upgrading_state(release, upgrade):
    """Give the state a new stored name or version, wherever it is kept."""
    return replace(release, state_stored_as=renamed("Totals", upgrade), version=2, upgrades={0: upgrade})


def summing(name, value, stored_as=None, kind=int, default=0):
    """Return a release whose entries have a number, and whose state has their sum under the same name."""
    return Release(
        [entry("Paid", stored_as, **{name: (kind, kind(default))})],
        lambda number, is_new: {name: value(number, is_new)},
        {name: (kind, kind(0))},
        lambda bank, paid: {name: getattr(bank, name) + getattr(paid, name)},
    )


def listing(kind, value, stored_as=None):
    """Return a release whose entries have a ``note``, and whose state lists them as ``notes``."""
    return Release(
        [entry("Paid", stored_as, note=kind)],
        lambda number, is_new: {"note": value(number, is_new)},
        {"notes": (list[kind], field(default_factory=list))},
        lambda bank, paid: {"notes": [*bank.notes, paid.note]},
    )


def plain(**options):
    return Release([entry()], **options)


def fee(number, is_new):
    return 5 if is_new else 0


def add_fee(old):
    return {"fee": 0, **old}


# --------------------------------------------------------------------------------------------------- fields


def add_a_field():
    return plain(), upgrading_state(summing("fee", fee, renamed("Paid", add_fee)), add_fee)


def add_a_field_under_the_same_names():
    return plain(), replace(summing("fee", fee), version=2, upgrades={0: add_fee})


def remove_a_field():
    def drop_fee(old):
        old.pop("fee")
        return old

    first = summing("fee", lambda number, _: number)
    return first, upgrading_state(Release([entry("Paid", renamed("Paid", drop_fee))]), drop_fee)


def count_cents_and_add_a_fee_as_printed():
    upgrade = printed_upgrade("from_dollars")
    second = Release(
        [entry("Paid", renamed("Paid", upgrade), cents=int, fee=int)],
        lambda number, is_new: {"cents": number * 100, "fee": fee(number, is_new)},
        {"cents": (int, 0), "fee": (int, 0)},
        lambda bank, paid: {"cents": bank.cents + paid.cents, "fee": bank.fee + paid.fee},
    )
    return summing("dollars", lambda number, _: number), upgrading_state(second, upgrade)


def change_a_type_and_a_unit():
    def to_cents(old):
        old["amount"] = int(Decimal(old.pop("amount")) * 100)
        return old

    first = summing("amount", lambda number, _: Decimal(number) / 4, kind=Decimal)
    return first, upgrading_state(summing("amount", lambda number, _: number * 25, renamed("Paid", to_cents)), to_cents)


def change_a_default():
    """The first release stands for the records from before the field was added with the default 0."""
    return plain(), upgrading_state(summing("fee", fee, renamed("Paid", add_fee), default=5), add_fee)


def drops_comments():
    return eval(printed(EVOLUTION, 'droppable=["comment"]').removeprefix("@").replace("Order", "Paid"))


def commented(stored_as=None):
    return Release([entry("Paid", stored_as, comment=(str, ""))], lambda *_: {"comment": "thanks"})


def add_a_comment():
    return plain(), commented(drops_comments())


def remove_a_comment():
    return commented(), Release([entry("Paid", drops_comments())])


def add_a_nested_field():
    old_note, new_note = define("Note", (), line=int), define("Note", (), line=int, fee=int)
    stored_as = renamed("Paid", lambda old: {**old, "note": add_fee(old["note"])})
    second = listing(new_note, lambda number, is_new: new_note(line=number, fee=fee(number, is_new)), stored_as)
    first = listing(old_note, lambda number, _: old_note(line=number))
    return first, upgrading_state(second, lambda old: {**old, "notes": [add_fee(note) for note in old["notes"]]})


def insert_an_enum_member(members=(("LOW", 1), ("MIDDLE", 3), ("HIGH", 2))):
    old, new = enum.Enum("Level", "LOW HIGH"), enum.Enum("Level", members)
    return listing(old, lambda *_: old.HIGH), listing(new, lambda _, is_new: new.MIDDLE if is_new else new.HIGH)


def change_text_to_bytes():
    upgrade = eval(f"lambda old: {printed(EVOLUTION, '.encode()')}")
    first, second = listing(str, lambda *_: "cafe"), listing(bytes, lambda *_: b"cafe", renamed("Paid", upgrade))
    return first, upgrading_state(second, lambda old: {**old, "notes": [note.encode() for note in old["notes"]]})


def rewrite_a_class_with_bytes_as_a_model():
    exec(printed(EVOLUTION, "model_config"), {"ConfigDict": pydantic.ConfigDict}, settings := {})
    old = define("Note", (), body=bytes)
    new = pydantic.create_model("Note", __config__=settings["model_config"], body=(bytes, ...))
    return listing(old, lambda *_: old(body=b"\xfb\xff")), listing(new, lambda *_: new(body=b"\xfb\xff"))


def given_fields(paid):
    return paid.model_dump(mode="json", exclude_unset=True, exclude={"index", "receipt"})


def from_partial_dollars(old):
    amount = old.pop("dollars")
    if isinstance(amount, (int, float, str)):  # and not the placeholder of an unset field
        amount = int(Decimal(str(amount)) * 100)
    return {**old, "cents": amount}


def convert_a_partial_update(kind=int | None, default=None):
    class Edited(wal.JSONRecord, wal.LogEntry, pydantic.BaseModel, ser_json_bytes="base64", val_json_bytes="base64"):
        index: int = wal.NEXT
        receipt: Receipt

    def release(name, amount, declared, **added):
        def effect(bank, paid):
            return {"edits": [*bank.edits, given_fields(paid)]}

        cls = pydantic.create_model("Paid", __base__=Edited, **{name: declared}, **added)
        edits, state = [{name: amount}, {}, {name: declared[1]}], {"edits": (list[dict], field(default_factory=list))}
        return Release([cls], lambda number, _: edits[number % 3], state, effect)

    second = release("cents", 500, (int | None, None if default is None else int(default * 100)), fee=(int, 0))
    renamed("Paid", from_partial_dollars)(second.entries[0])
    return release("dollars", 5, (kind, default)), replace(second, version=2)


def convert_a_partial_update_whose_default_is_zero():
    return convert_a_partial_update(int, 0)


def convert_a_partial_update_in_apply():
    """No upgrade can convert the default ``Decimal(0)`` and leave its field unset."""

    def effect(bank, paid):
        edit = given_fields(paid)
        if "dollars" in edit:
            edit["cents"] = int(Decimal(edit.pop("dollars")) * 100)
        return {"edits": [*bank.edits, edit]}

    def values(number, is_new):
        return {} if number % 2 else {"cents": 501} if is_new else {"dollars": Decimal(5)}

    first, _ = convert_a_partial_update(Decimal, Decimal(0))
    [old] = first.entries
    new = wal.stored_as("Paid.2")(pydantic.create_model("InCents", __base__=old.__base__, cents=(int, 0)))
    second = Release([old, new], values, first.state, effect, lambda _, is_new: int(is_new), version=2)
    return replace(first, values=values), second


# -------------------------------------------------------------------------------------------------- classes


def add_a_class():
    return plain(), Release([entry(), entry("Refunded")], choose=lambda _, is_new: int(is_new))


def rename_a_class():
    return plain(), Release([entry("Settled", wal.stored_as("Paid"))])


def with_refunds(paid, refunded):
    return Release(
        [paid, refunded],
        state={"sign": (int, 0)},
        effect=lambda bank, event: {"sign": bank.sign + (1 if isinstance(event, paid) else -1)},
        choose=lambda number, _: number % 2,
    )


def sign(number, _):
    return -1 if number % 2 else 1


def merge_classes():
    upgrades = {"Paid": lambda old: {"sign": 1, **old}, "Refunded": lambda old: {"sign": -1, **old}}
    return with_refunds(entry(), entry("Refunded")), summing("sign", sign, wal.stored_as("Moved", upgrades=upgrades))


def split_a_class():
    def upgrade(old):
        if old.pop("sign") > 0:
            return old
        return refunded(index=old["index"], receipt=msgspec.convert(old["receipt"], Receipt))

    refunded = entry("Refunded")
    return summing("sign", sign), with_refunds(entry("Paid", renamed("Paid", upgrade)), refunded)


def progress(stored_as=None):
    """Return a hard state that counts the entries."""
    return define("Progress", (wal.JSONRecord, wal.HardState), stored_as, committed=(int, 0), count=(int, 0))


def replace_the_default_hard_state():
    stored_as = wal.stored_as("Progress", upgrades={"CommitState": lambda old: {"count": old["committed"], **old}})
    return plain(), plain(records={"state": progress(stored_as)})


def replace_the_default_marker():
    return plain(host="large state", records={"snapshot": wal.SnapshotMarker}), plain(host="marker with both loaders")


# ------------------------------------------------------------------------------------------------ the state


def counting(**options):
    return plain(state={"count": (int, 0)}, effect=lambda bank, _: {"count": bank.count + 1}, **options)


def compute_a_new_field_of_the_state():
    return plain(), upgrading_state(counting(), lambda old: {"count": sum(map(len, old["receipts"].values())), **old})


def count_from_now_on():
    second = Release(
        [entry("Paid", renamed("Paid", lambda old: {"counted": False, **old}), counted=(bool, True))],
        lambda _, is_new: {"counted": is_new},
        {"count": (int, 0)},
        lambda bank, paid: {"count": bank.count + paid.counted},
    )
    return plain(), upgrading_state(second, lambda old: {"count": 0, **old})


def add_a_field_to_a_pickled_state():
    def upgrade(bank):
        bank.count = sum(map(len, bank.receipts.values()))
        return bank

    return plain(), counting(version=2, upgrades={0: upgrade})


def leave_the_default_codec():
    upgrades = {0: lambda old: msgspec.convert(old, second.bank)}
    second = plain(host="pickled machine", version=2, upgrades=upgrades)
    return plain(host="machine"), second


def move(before, after, **options):
    return plain(host=before), plain(host=after, state_stored_as=renamed("Totals"), **options)


def move_to_a_large_state():
    return move("marker", "large state")


def move_back_to_a_marker():
    return move("large state", "marker with both loaders")


def change_the_format_of_the_data():
    def host(formats, metadata):
        def load(release, recovered):
            if (snapshot := recovered.snapshot) is not None:
                return formats(snapshot.metadata).decode(snapshot.data, type=release.bank)

        def make_snapshot(_, index, bank):
            return wal.SnapshotData(index, formats(metadata).encode(bank), metadata)

        return partial(in_storage, load, make_snapshot)

    return move(host(lambda _: msgspec.json, b""), host({b"": msgspec.json, b"2": msgspec.msgpack}.get, b"2"))


def move_to_a_machine():
    return move("marker", "machine after markers")


def move_to_a_machine_with_a_hard_state():
    first, second = move("large state", "JSON machine", records={"state": progress(renamed("Progress"))})
    return replace(first, records={"state": progress()}), second


def printed_decoder(state):
    call = f"{printed('docs/switching.md', 'msgpack.decode')[:-1]}, {printed('docs/switching.md', 'dec_hook')})"
    names = {"functools": functools, "json": json, "msgspec": msgspec, "wal": wal, "State": state}
    exec(printed("docs/switching.md", "functools.cache"), names)
    return SimpleNamespace(decode=eval(f"lambda data: {call}", names))


def move_from_a_machine():
    return move("machine", "marker with both loaders", codec=printed_decoder)


def move_from_a_machine_with_models():
    note = pydantic.create_model("Note", prices=(dict[int, Decimal], ...))
    first, second = (listing(note, lambda number, _: note(prices={number: Decimal("1.5")})) for _ in range(2))
    moved = {"host": "marker with both loaders", "state_stored_as": renamed("Totals"), "codec": printed_decoder}
    return replace(first, host="machine without events"), replace(second, **moved)


def move_from_a_machine_with_unset_fields(codec=printed_decoder, extra="ignore"):
    """Each payment counts the fields that are set in the earlier notes, because models are equal regardless."""

    def effect(bank, paid):
        return {"notes": [*bank.notes, paid.note], "given": sum(len(each.model_fields_set) for each in bank.notes)}

    note = pydantic.create_model("Note", __config__={"extra": extra}, line=(int, 0), fee=(int, 0))
    release = listing(note, lambda number, _: note(line=number))
    release = replace(release, state=release.state | {"given": (int, 0)}, effect=effect)
    moved = {"host": "marker with both loaders", "state_stored_as": renamed("Totals"), "codec": codec}
    return replace(release, host="machine without events"), replace(release, **moved)


def move_from_a_machine_with_models_that_forbid_extras():
    return move_from_a_machine_with_unset_fields(extra="forbid")


def move_from_a_machine_with_a_list_of_classes():
    note = wal.stored_as("Note")(pydantic.create_model("Note", line=(int, 0)))
    release = listing(note, lambda number, _: note(line=number))
    moved = {"host": "marker with both loaders", "state_stored_as": renamed("Totals"), "codec": printed_decoder}
    return replace(release, host="machine without events"), replace(release, **moved)


def move_from_a_machine_with_a_codec():
    return move("JSON machine", "large state")


# ------------------------------------------------------------------------------------------------ two steps


def reads_the_next_name(name):
    return eval(printed(EVOLUTION, '{"Totals.2": dict}').removeprefix("@").replace("Totals", name))


def step_one():
    release = summing("fee", fee, reads_the_next_name("Paid"))
    return replace(release, state_stored_as=reads_the_next_name("Totals"), version=2, upgrades={0: add_fee})


def add_a_field_in_step_one():
    return plain(), replace(step_one(), values=lambda *_: {})


def add_a_droppable_field_in_step_one():
    first, _ = remove_droppable_in_step_two()
    return plain(), replace(first, values=lambda *_: {})


def remove_droppable_in_step_two():
    second = replace(summing("fee", fee), version=2, upgrades={0: add_fee})
    entries = [entry("Paid", wal.stored_as("Paid", droppable=["fee"]), fee=(int, 0))]
    return replace(second, entries=entries, state_stored_as=wal.stored_as("Totals", droppable=["fee"])), second


def add_a_field_in_step_two():
    return step_one(), add_a_field()[1]


def count_from_now_on_in_step_two():
    second = count_from_now_on()[1]
    entries = [entry("Paid", reads_the_next_name("Paid"), counted=(bool, False))]
    return replace(second, entries=entries, state_stored_as=reads_the_next_name("Totals")), second


def compute_a_field_of_the_marker_in_step_one():
    def load(release, recovered):
        bank = release.bank() if recovered.marker is None else recovered.marker
        if bank.count is None:
            bank.count = sum(map(len, bank.receipts.values()))
        return bank

    second = counting(host=partial(in_storage, load, as_marker))
    bases, stored_as = (second.bank, wal.JSONRecord, wal.Snapshot), wal.stored_as("Totals", droppable=["count"])
    second.marker = define("Totals", bases, stored_as, index=(int, 0), count=(int | None, None))
    return plain(host="marker"), second


def add_a_field_to_the_hard_state_in_step_two(saves_it_again=True):
    """Step two keeps the total of the fees in its hard state. Step one charges no fee."""

    def host(release, place, payments, keeps_fees=True):
        storage, recovered = wal.open_storage(place, registry=release.registry())
        with storage:
            bank = release.replay(release.bank(), recovered.entries)
            bank.fee = recovered.state.fee
            for paid, _ in payments:
                release.apply(bank, paid)
                storage.save(type(recovered.state)(committed=wal.NEXT, fee=bank.fee if keeps_fees else 0), [paid])
        return bank

    def with_hard_state(release, stored_as, host):
        state = define("Progress", (wal.JSONRecord, wal.HardState), stored_as, committed=(int, 0), fee=(int, 0))
        return replace(release, records={"state": state}, host=host)

    first, second = add_a_field_in_step_two()
    return (
        with_hard_state(first, reads_the_next_name("Progress"), partial(host, keeps_fees=saves_it_again)),
        with_hard_state(second, renamed("Progress", add_fee), host),
    )


def convert_a_field_in_step_two():
    def to_dollars(old):
        old["amount"] = Decimal(old.pop("amount")) / 100
        return old

    first, second = change_a_type_and_a_unit()
    wal.stored_as("Paid", upgrades={"Paid.2": to_dollars})(first.entries[0])
    stored_as = wal.stored_as("Totals", upgrades={"Totals.2": to_dollars})
    return replace(first, state_stored_as=stored_as, upgrades={2: to_dollars}), second


def register_both_classes_before_step_two():
    def effect(bank, paid):
        return {"cents": bank.cents + (paid.cents if isinstance(paid, new) else paid.dollars * 100)}

    def values(number, is_new):
        return {"cents": number * 100 + 1} if is_new else {"dollars": number}

    new = entry("InCents", wal.stored_as("Paid.2"), cents=int)
    first = Release([entry(dollars=int), new], values, {"cents": (int, 0)}, effect, lambda _, is_new: int(is_new))
    stored_as = renamed("Paid", lambda old: {"cents": old.pop("dollars") * 100, **old})
    return first, summing("cents", lambda number, is_new: number * 100 + is_new, stored_as)


def move_to_a_large_state_in_step_two():
    first = plain(host="marker with both loaders", state_stored_as=reads_the_next_name("Totals"))
    return first, move_to_a_large_state()[1]


# ------------------------------------------------------------------------------------------------ the table

STORAGES = ["marker", "large state"]
MACHINES = ["machine", "machine that rebuilds", "machine without events", "JSON machine"]
EVERYWHERE = ["entries", "hard state", *STORAGES, *MACHINES]
WITH_ENTRIES = ["entries", "marker", "machine"]
OWN_HOSTS = [None]
MAY_RAISE, ROLLS_BACK = False, True

ADVICE = [
    (add_a_field, EVERYWHERE, MAY_RAISE),
    (remove_a_field, EVERYWHERE, MAY_RAISE),
    (count_cents_and_add_a_fee_as_printed, EVERYWHERE, MAY_RAISE),
    (change_a_type_and_a_unit, EVERYWHERE, MAY_RAISE),
    (change_a_default, WITH_ENTRIES, MAY_RAISE),
    (add_a_comment, WITH_ENTRIES, ROLLS_BACK),
    (remove_a_comment, WITH_ENTRIES, ROLLS_BACK),
    (add_a_nested_field, EVERYWHERE, MAY_RAISE),
    (insert_an_enum_member, ["hard state", *WITH_ENTRIES], MAY_RAISE),
    (change_text_to_bytes, EVERYWHERE, MAY_RAISE),
    (rewrite_a_class_with_bytes_as_a_model, ["hard state", *WITH_ENTRIES], MAY_RAISE),
    (convert_a_partial_update, ["entries", "machine that rebuilds"], MAY_RAISE),
    (convert_a_partial_update_whose_default_is_zero, ["entries", "machine that rebuilds"], MAY_RAISE),
    (convert_a_partial_update_in_apply, ["entries", "machine that rebuilds"], MAY_RAISE),
    (add_a_class, WITH_ENTRIES, MAY_RAISE),
    (rename_a_class, WITH_ENTRIES, ROLLS_BACK),
    (merge_classes, WITH_ENTRIES, MAY_RAISE),
    (split_a_class, WITH_ENTRIES, MAY_RAISE),
    (replace_the_default_hard_state, STORAGES, MAY_RAISE),
    (replace_the_default_marker, OWN_HOSTS, MAY_RAISE),
    (compute_a_new_field_of_the_state, STORAGES + MACHINES, MAY_RAISE),
    (count_from_now_on, STORAGES + MACHINES, MAY_RAISE),
    (add_a_field_to_a_pickled_state, ["pickled machine"], ROLLS_BACK),
    (leave_the_default_codec, OWN_HOSTS, ROLLS_BACK),
    (move_to_a_large_state, OWN_HOSTS, MAY_RAISE),
    (move_back_to_a_marker, OWN_HOSTS, MAY_RAISE),
    (change_the_format_of_the_data, OWN_HOSTS, MAY_RAISE),
    (move_to_a_machine, OWN_HOSTS, MAY_RAISE),
    (move_to_a_machine_with_a_hard_state, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine_with_models, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine_with_unset_fields, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine_with_models_that_forbid_extras, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine_with_a_list_of_classes, OWN_HOSTS, MAY_RAISE),
    (move_from_a_machine_with_a_codec, OWN_HOSTS, MAY_RAISE),
    (add_a_field_under_the_same_names, ["hard state", *WITH_ENTRIES], MAY_RAISE),
    (add_a_droppable_field_in_step_one, ["hard state", *STORAGES, *WITH_ENTRIES[::2]], ROLLS_BACK),
    (remove_droppable_in_step_two, EVERYWHERE, ROLLS_BACK),
    (add_a_field_in_step_one, EVERYWHERE, MAY_RAISE),
    (add_a_field_in_step_two, EVERYWHERE, ROLLS_BACK),
    (count_from_now_on_in_step_two, STORAGES + MACHINES, ROLLS_BACK),
    (compute_a_field_of_the_marker_in_step_one, OWN_HOSTS, ROLLS_BACK),
    (add_a_field_to_the_hard_state_in_step_two, OWN_HOSTS, ROLLS_BACK),
    (convert_a_field_in_step_two, EVERYWHERE, ROLLS_BACK),
    (register_both_classes_before_step_two, WITH_ENTRIES, ROLLS_BACK),
    (move_to_a_large_state_in_step_two, OWN_HOSTS, ROLLS_BACK),
]

HISTORIES = [(4, 0, 2, 1), (9, 1, 2, 1), (1, 9, 3, 1)]
"""The payments of each turn. With a snapshot after every third, nine are enough to delete the first entries."""


@cache
def releases_of(change):
    return change()


def cases():
    """Each piece of advice has one quick case: its first host, in a directory, without a snapshot at shutdown."""
    for change, hosts, must_roll_back in ADVICE:
        for host, snapshot_at_shutdown in product(hosts, [False, True]):
            name = f"{change.__name__}-{host or 'own hosts'}-{snapshot_at_shutdown}"
            case = change, host, must_roll_back, snapshot_at_shutdown
            is_quick = host == hosts[0] and not snapshot_at_shutdown
            yield pytest.param(*case, False, id=name, marks=[] if is_quick else pytest.mark.slow(everywhere=True))
            if host != "entries":  # read_wal accepts no store
                yield pytest.param(*case, True, id=f"{name}-store", marks=pytest.mark.slow)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(("change", "host", "must_roll_back", "snapshot_at_shutdown", "in_store"), list(cases()))
def test_an_advised_change_loses_nothing(memory, change, host, must_roll_back, snapshot_at_shutdown, in_store):
    for number, counts in enumerate(HISTORIES):
        place = MemoryStore() if in_store else memory / str(number)
        has_rolled_back = deploy(*releases_of(change), host, place, counts, snapshot_at_shutdown)
        assert has_rolled_back or not must_roll_back


def start_a_count_at_zero():
    """Only the payments after the ninth count, so the upgrade is right until a rollback."""
    second = replace(counting(), effect=lambda bank, paid: {"count": bank.count + (paid.receipt.number > 9)})
    return plain(), upgrading_state(second, lambda old: {"count": 0, **old})


def renumber_an_enum():
    return insert_an_enum_member("LOW MIDDLE HIGH")


def move_to_a_large_state_under_the_same_name():
    return plain(host="marker"), plain(host="large state")


def move_to_a_machine_with_the_same_hard_state():
    first, second = move_to_a_machine_with_a_hard_state()
    return first, replace(second, records=first.records)


def put_the_new_field_last_in_step_two():
    return step_one(), upgrading_state(add_a_field()[1], lambda old: {**old, "fee": 0})


def leave_the_new_field_of_the_hard_state_at_its_default_in_step_one():
    return add_a_field_to_the_hard_state_in_step_two(saves_it_again=False)


def upgrade_a_partial_update_whose_default_is_a_decimal():
    return convert_a_partial_update(Decimal, Decimal(0))


def save_the_snapshot_for_a_machine_before_renaming_the_marker():
    first, second = move_to_a_machine()
    converter = replace(second, state_stored_as=None)
    return first, replace(second, host=partial(in_machine_after_markers, converter=converter))


def decode_the_models_of_a_machine_with_pydantic_alone():
    def validate(cls, value):
        return cls.model_validate_json(json.dumps(value))

    def codec(state):
        return SimpleNamespace(decode=partial(msgspec.msgpack.decode, type=state, dec_hook=validate))

    return move_from_a_machine_with_unset_fields(codec)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    ("mistake", "host"),
    [
        (start_a_count_at_zero, "marker"),
        (start_a_count_at_zero, "machine"),
        (renumber_an_enum, "entries"),
        (move_to_a_large_state_under_the_same_name, None),
        (move_to_a_machine_with_the_same_hard_state, None),
        (put_the_new_field_last_in_step_two, "marker"),
        (leave_the_new_field_of_the_hard_state_at_its_default_in_step_one, None),
        (upgrade_a_partial_update_whose_default_is_a_decimal, "machine that rebuilds"),
        (save_the_snapshot_for_a_machine_before_renaming_the_marker, None),
        (decode_the_models_of_a_machine_with_pydantic_alone, None),
    ],
)
def test_the_oracle_notices_a_mistake_that_the_manual_warns_of(memory, mistake, host):
    with pytest.raises(WrongStateError):
        for number, counts in enumerate(HISTORIES):
            deploy(*mistake(), host, memory / str(number), counts, snapshot_at_shutdown=False)


def test_the_printed_hook_does_not_upgrade_a_current_model_if_it_is_given_the_stored_name():
    note = renamed("Note", printed_upgrade("from_dollars"))(pydantic.create_model("Note", cents=(int, 0), fee=(int, 0)))
    hook = printed("docs/switching.md", "dec_hook").replace("cls.__name__", "'Note.2'")
    exec(hook, names := {"codec_of": wal.JSON, "json": json})
    decoded = names["dec_hook"](note, {"cents": 500, "fee": 0, "__unset__": ["fee"]})
    assert decoded.model_dump(exclude_unset=True) == {"cents": 500}
