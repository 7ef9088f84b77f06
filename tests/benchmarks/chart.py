"""Draws durations as horizontal bars in SVG."""

from html import escape

_LABELS, _PANEL, _BAR, _ROW, _TOP = 250, 230, 160, 26, 70


def bars(title, names, panels):
    """Return a chart with a row for each name, the first one emphasized. `panels` has seconds by heading."""
    width, height = _LABELS + _PANEL * len(panels), _TOP + _ROW * len(names) + 8
    parts = [_text(14, 26, title)]
    parts += [_text(14, _TOP + _ROW * row + 13, name, bold=row == 0) for row, name in enumerate(names)]
    for column, (heading, values) in enumerate(panels.items()):
        x = _LABELS + _PANEL * column
        parts.append(_text(x, _TOP - 12, heading, bold=True))
        for row, seconds in enumerate(values):
            y, length = _TOP + _ROW * row, max(round(_BAR * seconds / max(values)), 1)
            label = f"{seconds:.1f} s" if seconds >= 1 else f"{1000 * seconds:.0f} ms"
            colour = "#0c7c59" if row == 0 else "#99a3ad"
            parts.append(f'<rect x="{x}" y="{y}" width="{length}" height="17" fill="{colour}"/>')
            parts.append(_text(x + length + 6, y + 13, label, bold=row == 0))
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" viewBox="0 0 {width} {height}"'
            ' font-family="sans-serif" font-size="13" fill="#1f2328">',
            '<rect width="100%" height="100%" rx="6" fill="white"/>',
            *parts,
            "</svg>\n",
        ]
    )


def _text(x, y, text, *, bold=False):
    return f'<text x="{x}" y="{y}" font-weight="{"bold" if bold else "normal"}">{escape(text)}</text>'
