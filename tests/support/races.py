"""Lose a race at a chosen point, without threads."""


def just_before(monkeypatch, target, name, action):
    """Run ``action`` once, just before the next call of a function or a method."""
    original = getattr(target, name)

    def call(*arguments, **options):
        monkeypatch.setattr(target, name, original)
        action()
        return original(*arguments, **options)

    monkeypatch.setattr(target, name, call)
