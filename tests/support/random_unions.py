"""Seeded classes whose fields hold unions of classes of any kind, at any depth."""

from typing import Union

from support.random_classes import KINDS, RandomClasses, Type

OUTER_KINDS = "dataclass", "attrs", "msgspec"
"""In the other kinds, pydantic stores a union itself."""


class RandomUnions(RandomClasses):
    def type(self, depth, kind):
        if not depth or kind not in OUTER_KINDS or self.rng.random() < 0.4:
            return super().type(depth, kind)
        rng = self.rng
        members = [self.record(rng.choice(OUTER_KINDS + KINDS), depth - 1) for _ in range(rng.randint(2, 3))]
        members += [Type(None, lambda: None)] * (rng.random() < 0.3)
        union = Type(Union[tuple(each.annotation for each in members)], lambda: rng.choice(members).make())
        return self.contain(self.contain(union))

    def contain(self, item):
        """Return a type, or a container of it. A codec takes more than two values together."""

        def some():
            return [self.value(item) for _ in range(self.rng.choice([0, 1, 2, 6]))]

        containers = [
            Type(list[item.annotation], some),
            Type(tuple[item.annotation, ...], lambda: tuple(some())),
            Type(tuple[bytes, item.annotation], lambda: (b"\xff", self.value(item))),
            Type(dict[int, item.annotation], lambda: dict(enumerate(some()))),
            Type(dict[str, item.annotation], lambda: dict(zip("abcdef", some(), strict=False))),
        ]
        return self.rng.choice([*containers, *[item] * 5])
