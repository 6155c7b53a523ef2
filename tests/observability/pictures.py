"""Plants the problems of docs/observability.md, and draws the first three panels of each dashboard from the data of Prometheus."""

import itertools
import math
import re
import time
from html import escape

from support import ROOT
from world import World, expand, panels

PICTURES = {"work-queue": "stuck-queue", "scatter-gather": "slow-shard", "leader-election": "flapping-election"}
# The seconds before and after the problems begin.
BEFORE, AFTER = 40, 60
WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 310, 265, 48, 292, 34, 164
# The palette of Okabe and Ito, for readers with color blindness.
COLORS = ["#0072b2", "#e69f00", "#d55e00", "#009e73", "#cc79a7", "#56b4e9"]
UNITS = {"s": " s", "ops": "/s"}


def draw(world, dashboard, panel, start):
    """Yields the SVG elements of one panel."""
    lines = []
    for target in panel["targets"]:
        for series in world.query(expand(dashboard, target["expr"]), start=start, end=start + BEFORE + AFTER, step=1):
            legend = re.sub(r"{{(\w+)}}", lambda name: series["metric"][name[1]], target["legendFormat"])
            lines.append((legend, [(round(at - start), float(value)) for at, value in series["values"] if value != "NaN"]))
    highest = max(value for _, points in lines for _, value in points)
    top = next(step * 10**power for power in range(-3, 9) for step in (1, 2, 4, 6, 8) if step * 10**power >= highest)
    x = lambda second: round(LEFT + second * (RIGHT - LEFT) / (BEFORE + AFTER), 1)
    y = lambda value: round(BOTTOM - value / top * (BOTTOM - TOP), 1)
    yield f'<text x="10" y="20" font-size="13" font-weight="bold">{escape(panel["title"])}</text>'
    for value in (0, top / 2, top):
        label = f"{value:g}{UNITS.get(panel['fieldConfig']['defaults']['unit'], '')}"
        yield f'<path d="M{LEFT} {y(value)}H{RIGHT}" stroke="#ddd"/><text x="{LEFT - 5}" y="{y(value) + 4}" text-anchor="end">{label}</text>'
    for second in range(0, BEFORE + AFTER + 1, 20):
        yield f'<text x="{x(second)}" y="{BOTTOM + 15}" text-anchor="middle">{second} s</text>'
    yield f'<path d="M{x(BEFORE)} {TOP}V{BOTTOM}" stroke="#888" stroke-dasharray="3"/>'
    for row, ((legend, points), color) in enumerate(zip(sorted(lines), itertools.cycle(COLORS))):
        # A series that is absent for a while has a gap.
        pairs = itertools.pairwise([(-math.inf, 0), *points])
        path = "".join(f"{'L' if at - before == 1 else 'M'}{x(at)} {y(value)}" for (before, _), (at, value) in pairs)
        at = BOTTOM + 34 + 16 * row
        yield f'<path d="{path}M{LEFT} {at - 4}h14" fill="none" stroke="{color}" stroke-width="2" stroke-linejoin="round"/>'
        yield f'<text x="{LEFT + 20}" y="{at}">{escape(legend)}</text>'


with World() as world:
    world.begin()
    # The rates need some samples before the picture begins.
    time.sleep(25)
    start = round(time.time())
    time.sleep(BEFORE)
    world.plant_problems()
    time.sleep(AFTER + 2)
    for dashboard, name in PICTURES.items():
        parts = [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {3 * WIDTH} {HEIGHT}" font-family="sans-serif" font-size="11" fill="#222">',
            '<rect width="100%" height="100%" fill="#fff"/>',
        ]
        for column, panel in enumerate(panels(dashboard)[:3]):
            parts += [f'<g transform="translate({column * WIDTH})">', *draw(world, dashboard, panel, start), "</g>"]
        (ROOT / f"docs/pictures/{name}.svg").write_text("\n".join([*parts, "</svg>\n"]))
