"""Draws curves of milliseconds as SVG, side by side."""

from collections.abc import Iterator, Mapping

Chart = Mapping[str, Mapping[int, float]]
"""Maps each curve's name to its milliseconds at each point."""

WIDTH, HEIGHT = 460, 280
LEFT, RIGHT, TOP, BOTTOM = 60, 370, 30, 230
COLOURS = ("#0969da", "#bc4c00")
STEPS_MS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 10_000)


def svg(charts: Mapping[str, Chart]) -> str:
    """Draws ``charts``, which are keyed by the name of their horizontal axis."""
    size = f'width="{WIDTH * len(charts)}" height="{HEIGHT}"'
    lines = [f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">']
    lines.append(f'<rect {size} fill="white"/>')
    for number, (axis, chart) in enumerate(charts.items()):
        lines += [f'<g transform="translate({WIDTH * number})">', *_chart(axis, chart), "</g>"]
    return "\n".join([*lines, "</svg>\n"])


def _chart(axis: str, chart: Chart) -> Iterator[str]:
    points = sorted({point for curve in chart.values() for point in curve})
    highest = max(ms for curve in chart.values() for ms in curve.values())
    step = next(step for step in STEPS_MS if highest < 6 * step)
    levels = range(0, int(highest) + step + 1, step)
    x = {point: round(LEFT + (RIGHT - LEFT) * (point - points[0]) / (points[-1] - points[0])) for point in points}

    def y(ms: float) -> int:
        return round(BOTTOM - (BOTTOM - TOP) * ms / levels[-1])

    for ms in levels:
        yield f'<path d="M{LEFT} {y(ms)}H{RIGHT}" stroke="#d0d7de"/>'
        yield f'<text x="{LEFT - 8}" y="{y(ms) + 4}" text-anchor="end">{ms} ms</text>'
    for point in points:
        if point == points[0] or x[point] - LEFT > 16:
            yield f'<text x="{x[point]}" y="{BOTTOM + 18}" text-anchor="middle">{point}</text>'
    yield f'<text x="{(LEFT + RIGHT) // 2}" y="{BOTTOM + 38}" text-anchor="middle">{axis}</text>'
    for colour, (name, curve) in zip(COLOURS, chart.items(), strict=True):
        line = " ".join(f"{x[point]},{y(ms)}" for point, ms in curve.items())
        yield f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/>'
        yield from (f'<circle cx="{x[point]}" cy="{y(ms)}" r="3" fill="{colour}"/>' for point, ms in curve.items())
        yield f'<text x="{RIGHT + 8}" y="{y(curve[points[-1]]) + 4}" fill="{colour}">{name}</text>'
