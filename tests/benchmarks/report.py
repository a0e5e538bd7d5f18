"""Tables and the chart. ``medians`` maps a row and the name of a subject to a figure."""

import re


def markdown(head, lines, labels=2):
    rule = ["---"] * labels + ["---:"] * (len(head) - labels)
    first, *rest = (f"| {' | '.join(line)} |" for line in [head, *lines])
    return "\n".join([first, f"|{'|'.join(rule)}|", *rest])


def cell(figure):
    return "" if figure is None else f"{figure:,.{0 if figure >= 10 else 2}f}"


def rounded(figure):
    """Return two significant digits."""
    figure = float(f"{figure:.2g}")
    return f"{figure:,.0f}" if figure >= 10 else f"{figure:#.2g}"


def figure_table(medians, names, rows, show=cell):
    """Return the figures, with a column for each subject that has any."""
    names = [name for name in names if any((row, name) in medians for row in rows)]
    lines = [
        [f"{row.title}, {row.unit}", *(show(medians[row, name]) if (row, name) in medians else "" for name in names)]
        for row in rows
    ]
    return markdown(["workload", *names], lines, labels=1)


def class_table(medians, rows_by_style):
    """Return the figures of the record classes, with one line for each class."""
    lines = [
        [style, *(rounded(medians[row, name]) for row in rows for name in ("WAL", "sqlite3"))]
        for style, rows in rows_by_style.items()
    ]
    return markdown(["class", "save 1,000, µs", "in sqlite3", "replay 20,000, ms", "in sqlite3"], lines, labels=1)


def ratio_table(medians, ours, peers, rows):
    """Return our speed divided by each peer's."""
    lines = []
    for row in rows:
        for name in ours:
            if (row, name) in medians:
                figures = [medians.get((row, peer.format(name))) for peer in peers]
                if any(figures):
                    ratios = [figure and row.speed(medians[row, name], figure) for figure in figures]
                    lines.append([row.title, name, *map(cell, ratios)])
    return markdown(["workload", "speed of", *(f"/ {peer.format('checkout')}" for peer in peers)], lines)


def draw_chart(medians, ours, peers, rows, path):
    """Write an SVG file with one bar chart per row."""
    import matplotlib
    from matplotlib.figure import Figure

    matplotlib.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "wal", "font.size": 9})
    figure = Figure(figsize=(8, 4.4), layout="constrained")
    for axes, row in zip(figure.subplots(2, 2).flat, rows, strict=True):
        names = [name for name in [*ours, *peers] if (row, name) in medians]
        figures = [medians[row, name] for name in names]
        bars = axes.barh(names, figures, color=["#2563eb" if name in ours else "#9ca3af" for name in names])
        axes.bar_label(bars, [f"{rounded(figure)} {row.unit}" for figure in figures], padding=3)
        axes.set_title(row.title.replace("`", ""), loc="left", fontweight="bold")
        axes.set(xlim=(0, max(figures) * 1.45), xticks=[])
        axes.invert_yaxis()
        axes.spines[["top", "right", "bottom"]].set_visible(False)
    figure.supxlabel("Shorter is faster.", fontsize=9)
    figure.savefig(path, metadata={"Date": None})


def write_table(page, name, table):
    fill(page, **{name: f"\n\n{table}\n\n"})


def fill(page, **figures):
    """Replace the figures of a page. Each stands between ``<!--bench:name-->`` and ``<!--/-->``."""
    text = page.read_text(encoding="utf-8")
    for name, figure in figures.items():
        text, places = re.subn(f"(?<=<!--bench:{name}-->)[^<]*(?=<!--/-->)", figure, text)
        assert places, f"{page} has no place for {name}"
    page.write_text(text, encoding="utf-8")
