"""Each line that takes ``tx.state`` is watched when it first runs, however long the machine has been open."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

import wal
from support.machines import nothing
from support.shops import Shop, careful, order
from wal._machine import watch
from wal._machine.state.default_codec import StateCodec
from wal.stores import MemoryStore


@pytest.fixture
def small_budgets(monkeypatch):
    monkeypatch.setattr(watch, "BUDGET_BYTES", 10 * watch.MIN_CHARGE_BYTES)
    monkeypatch.setattr(watch, "LINE_BUDGET_BYTES", 10 * watch.MIN_CHARGE_BYTES)


@pytest.fixture
def encoded(monkeypatch):
    """The states that the watch has encoded."""
    states, encode = [], StateCodec.encode_unchecked
    monkeypatch.setattr(StateCodec, "encode_unchecked", lambda codec, state: states.append(1) or encode(codec, state))
    return states


def refused():
    return pytest.raises(wal.WALError, match="the state was changed without an event")


def sell(tx, is_gift=False):
    if tx.state.orders >= 0:
        tx.update(order())
    if is_gift:
        tx.state.balances["eve"] = 5


def run_for_a_while(shop):
    for _ in range(10):
        shop.transact(sell)


def assign(tx):
    tx.state.balances["eve"] = 5


def assign_and_update(tx):
    tx.state.balances["eve"] = 5
    tx.update(order())


def update_and_assign(tx):
    state = tx.state
    for _ in range(3):
        sell(tx)
    state.balances["eve"] = 5


def assign_and_raise(tx):
    tx.state.balances["eve"] = 5
    raise LookupError


def assign_in_a_thread(tx):
    with ThreadPoolExecutor(1) as pool:
        pool.submit(assign, tx).result()


def rare_branch(tx):
    sell(tx, is_gift=True)


@pytest.mark.one_quick_case
@pytest.mark.parametrize(
    "mistake", [assign, assign_and_update, update_and_assign, assign_and_raise, assign_in_a_thread, rare_branch]
)
def test_a_late_change_is_refused_each_time(shops, small_budgets, mistake):
    with shops(careful) as shop:
        for _ in range(2):
            run_for_a_while(shop)
            with refused():
                shop.transact(mistake)
        assert shop.state == Shop(20, {"ada": 20})
    assert shops.stored() == Shop(20, {"ada": 20})


def test_a_refused_change_renews_the_budget_of_a_line_that_had_none_left(shops, small_budgets):
    def count(tx, is_mistaken=False):
        state = tx.state
        if is_mistaken:
            state.orders += 1

    with shops(careful) as shop:
        for _ in range(20):
            shop.transact(count)
        with refused():
            shop.transact(assign)
        for _ in range(2):  # the renewed budget of the opening would notice the change too
            run_for_a_while(shop)
        with refused():
            shop.transact(count, is_mistaken=True)
    assert shops.stored() == Shop(20, {"ada": 20})


@pytest.mark.one_quick_case
@pytest.mark.parametrize("call", [lambda shop: shop.update(order()), lambda shop: shop.snapshot(), lambda s: s.close()])
def test_a_change_of_what_a_late_transaction_has_returned_fails_the_next_call(shops, small_budgets, call):
    with shops(careful) as shop:
        run_for_a_while(shop)
        shop.transact(lambda tx: tx.state.balances).clear()
        with refused():
            call(shop)
    assert shops.stored() == Shop(10, {"ada": 10})


def test_other_calls_do_not_spend_the_budget_of_a_line(shops, small_budgets):
    def freeze(tx, name):
        balances = tx.state.balances
        if name not in balances:
            tx.update(order())
            raise LookupError(name)
        balances[name] = 0

    with shops(careful) as shop:
        run_for_a_while(shop)
        with suppress(LookupError):
            shop.transact(freeze, "nobody")
        run_for_a_while(shop)
        with refused():
            shop.transact(freeze, "ada")


def test_busy_lines_and_other_reads_encode_nothing(shops, small_budgets, encoded, monkeypatch):
    def serve():
        shop.transact(sell)
        shop.transact(eval("lambda tx: tx.state.orders"))
        shop.update(order())

    monkeypatch.setattr(watch, "MAX_PLACES", 3)
    with shops(careful) as shop:
        for _ in range(10):
            serve()
        assert encoded
        encoded.clear()
        for _ in range(5):
            serve()
        assert shop.state.orders == 30
    assert not encoded


def test_a_long_transaction_stops_paying(encoded):
    with wal.StateMachine(MemoryStore(), nothing, Shop()) as machine:
        machine.transact(lambda tx: [tx.update(b"") for _ in range(600)])
        encoded.clear()
        machine.transact(lambda tx: [tx.update(b"") for _ in range(1000 + tx.state.orders)])
    # For each event, the initial object is also encoded twice, free of charge.
    assert 0 < len(encoded) <= 2 * watch.LINE_BUDGET_BYTES / watch.MIN_CHARGE_BYTES + watch.STEPS


def test_a_line_gets_five_events_even_with_the_largest_state():
    def mistake(tx):
        state = tx.state
        for _ in range(5):
            tx.update(b"")
        state.orders = 1

    with wal.StateMachine(MemoryStore(), nothing, Shop(0, {"x" * (watch.MAX_STATE_BYTES - 100): 0})) as machine:
        for _ in range(10):
            machine.update(b"")
        with refused():
            machine.transact(mistake)


def test_watching_resumes_after_the_state_was_large_for_a_while():
    with wal.StateMachine(MemoryStore(), lambda state, event: state.update(queue=event.decode()), {}) as machine:
        machine.update(b"x" * 2 * watch.MAX_STATE_BYTES)
        machine.update(b"")
        with refused():
            machine.transact(lambda tx: tx.state.clear())


def test_the_lines_of_a_large_state_do_not_each_examine_it(encoded):
    large = "\N{EURO SIGN}" * (watch.MAX_STATE_BYTES // 2)  # only encoding shows that this is too long
    with wal.StateMachine(MemoryStore(), lambda state, _: state.update(text=large), {}) as machine:
        machine.update(b"")
        encoded.clear()
        for number in range(5):
            machine.transact(eval("\n" * number + "lambda tx: len(tx.state)"))
    assert len(encoded) == 1
