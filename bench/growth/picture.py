"""Draws a curve as SVG, one chart for each figure with a goal. Sizes are on a logarithmic axis, figures on a linear one."""

import math
from collections.abc import Iterator, Mapping

from bench.growth.curve import Curve, Figure, Points

Line = Mapping[int, float]

WIDTH, HEIGHT, LEGEND, ACROSS = 300, 230, 30, 3
LEFT, RIGHT, TOP, BOTTOM = 45, 272, 34, 185
STYLES = {"goal": ("#1a7f37", "5 4"), "as it was": ("#bc4c00", "none"), "as it is": ("#0969da", "none")}


def svg(curve: Curve, was: Points, now: Points) -> str:
    figures = [figure for figure in curve.figures if figure.goal]
    height = HEIGHT * math.ceil(len(figures) / ACROSS)
    size = f'width="{WIDTH * min(len(figures), ACROSS) + 20}" height="{height + LEGEND}"'
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">']
    lines.append(f'<rect {size} fill="white"/>')
    for number, figure in enumerate(figures):
        row, column = divmod(number, ACROSS)
        lines += [f'<g transform="translate({WIDTH * column},{HEIGHT * row})">', *_chart(curve.axis, figure, was, now), "</g>"]
    for number, name in enumerate(reversed(STYLES)):
        x, y = LEFT + 100 * number, height + 12
        lines += [f'<path d="M{x} {y}h20" {_stroke(name)}/>', f'<text x="{x + 25}" y="{y + 4}">{name}</text>']
    return "\n".join([*lines, "</svg>\n"])


def _lines(figure: Figure, was: Points, now: Points) -> Mapping[str, Line]:
    assert figure.goal is not None
    return {
        "goal": {size: goal for size in now if (goal := figure.goal(now, size)) is not None},
        "as it was": {size: point[figure.key] for size, point in was.items() if figure.key in point},
        "as it is": {size: point[figure.key] for size, point in now.items()},
    }


def _chart(axis: str, figure: Figure, was: Points, now: Points) -> Iterator[str]:
    lines = _lines(figure, was, now)
    first, last = math.floor(math.log10(min([*was, *now]))), math.ceil(math.log10(max([*was, *now])))
    highest = max(value for line in lines.values() for value in line.values())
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
    for name, line in lines.items():
        places = [(x(size), y(value)) for size, value in line.items()]
        if places:
            yield f'<polyline points="{" ".join(f"{a},{b}" for a, b in places)}" fill="none" {_stroke(name)}/>'
        if name != "goal":
            yield from (f'<circle cx="{a}" cy="{b}" r="3" fill="{STYLES[name][0]}"/>' for a, b in places)


def _stroke(name: str) -> str:
    colour, dashes = STYLES[name]
    return f'stroke="{colour}" stroke-width="2" stroke-dasharray="{dashes}"'
