"""Draws a curve as SVG, with one chart per charted figure. The size axis is logarithmic, and the value axis is linear."""

import math
from collections.abc import Iterator

from bench.growth.curve import Curve, Figure, Points

WIDTH, HEIGHT, ACROSS = 300, 230, 3
LEFT, RIGHT, TOP, BOTTOM = 45, 272, 34, 185
COLOUR = "#0969da"


def svg(curve: Curve, points: Points) -> str:
    figures = [figure for figure in curve.figures if figure.charted]
    height = HEIGHT * math.ceil(len(figures) / ACROSS)
    size = f'width="{WIDTH * min(len(figures), ACROSS) + 20}" height="{height}"'
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">']
    lines.append(f'<rect {size} fill="white"/>')
    for number, figure in enumerate(figures):
        row, column = divmod(number, ACROSS)
        lines += [f'<g transform="translate({WIDTH * column},{HEIGHT * row})">', *_chart(curve.axis, figure, points), "</g>"]
    return "\n".join([*lines, "</svg>\n"])


def _chart(axis: str, figure: Figure, points: Points) -> Iterator[str]:
    line = {size: point[figure.key] for size, point in points.items()}
    first, last = math.floor(math.log10(min(line))), math.ceil(math.log10(max(line)))
    highest = max(line.values())
    step = next(step for power in range(-3, 9) for digit in (1, 2, 5) if highest < 5 * (step := digit * 10.0**power))
    steps = math.floor(highest / step) + 1

    def x(size: int) -> int:
        return round(LEFT + (RIGHT - LEFT) * (math.log10(size) - first) / max(last - first, 1))

    def y(value: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * value / (steps * step))

    yield f'<text x="{LEFT}" y="{TOP - 14}" font-weight="bold">{figure.title}</text>'
    for value in (number * step for number in range(steps + 1)):
        yield f'<path d="M{LEFT} {y(value)}H{RIGHT}" stroke="#d0d7de"/>'
        yield f'<text x="{LEFT - 8}" y="{y(value) + 4}" text-anchor="end">{value:g}</text>'
    for size in (10**power for power in range(first, last + 1)):
        yield f'<text x="{x(size)}" y="{BOTTOM + 18}" text-anchor="middle">{size:,}</text>'
    yield f'<text x="{(LEFT + RIGHT) // 2}" y="{BOTTOM + 36}" text-anchor="middle">{axis}</text>'
    places = [(x(size), y(value)) for size, value in line.items()]
    yield f'<polyline points="{" ".join(f"{a},{b}" for a, b in places)}" fill="none" stroke="{COLOUR}" stroke-width="2"/>'
    yield from (f'<circle cx="{a}" cy="{b}" r="3" fill="{COLOUR}"/>' for a, b in places)
