"""The buffer of an array of pointers holds only addresses, so it is refused."""

import ctypes

import pytest

import wal


class Named(ctypes.Structure):
    _fields_ = (("name", ctypes.c_wchar_p), ("weight", ctypes.c_double))


class Numbers(ctypes.Structure):
    _fields_ = (("P", ctypes.c_int), ("z", ctypes.c_double), ("X", ctypes.c_char * 4))


POINTERS = {
    "bytes": (ctypes.c_char_p * 2)(b"one", b"two"),
    "text": (ctypes.c_wchar_p * 2)("one", "two"),
    "void": (ctypes.c_void_p * 2)(),
    "typed": (ctypes.POINTER(ctypes.c_int) * 2)(),
    "single": ctypes.pointer(ctypes.c_int(1)),
    "function": (ctypes.CFUNCTYPE(None) * 2)(),
    "field": (Named * 2)(),
}


@pytest.mark.one_quick_case
@pytest.mark.parametrize("name", POINTERS)
def test_pointers_are_refused(place, name):
    log, pointers = place.open(), POINTERS[name]
    with place.refuses("objects or pointers", wal.RecordTypeError):
        log.save(None, [wal.Entry(wal.NEXT, b"plain"), wal.Entry(wal.NEXT, pointers)])
    assert log.save(None, [wal.Entry(wal.NEXT)]) == range(1, 2)
    with place.refuses("objects or pointers", wal.RecordTypeError):
        log.save_snap(wal.SnapshotData(1, memoryview(pointers)))


def test_the_names_of_fields_and_complex_numbers_do_not_pass_for_pointers(path):
    numpy = pytest.importorskip("numpy")
    with wal.WAL.create(path) as log:
        for data in (Numbers * 2)(), numpy.ones(2, "complex64"), numpy.ones(2, "complex128"):
            [index] = log.save(None, [wal.Entry(wal.NEXT, data)])
            assert log.entry(index).data == bytes(data)
