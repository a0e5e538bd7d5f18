import pytest

from procedures.stops import Place


@pytest.fixture(params=["directory", "url"])
def place(request, tmp_path):
    return Place(tmp_path / "disk", is_url=request.param == "url")


@pytest.fixture
def directory(tmp_path):
    return Place(tmp_path / "disk", is_url=False)
