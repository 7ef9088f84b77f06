"""Turn an uploaded file into text. A statement is too short to guess its 8-bit encoding from."""

import codecs
import re

ENCODINGS = {
    "cp1252": "Windows-1252 (Western European)",
    "cp1250": "Windows-1250 (Central European)",
    "cp1251": "Windows-1251 (Cyrillic)",
    "cp1253": "Windows-1253 (Greek)",
    "cp1254": "Windows-1254 (Turkish)",
    "cp1257": "Windows-1257 (Baltic)",
    "mac_roman": "Mac Roman",
    "cp850": "DOS 850",
}
_REMEDY = "Save it as CSV in UTF-8"
_LETTER = r"[^\W\d_]"
# What is surely Windows-1252: letters that the Latin Windows encodings share, in a word with plain ones;
# a symbol that touches no letter; an apostrophe.
_SURE = re.compile(
    rf"(?<=[A-Za-z])[äöüßéó]{{1,2}}|(?<![a-z])[ÄÖÜÉÓ](?=[A-Za-z])|(?<=[A-Z])[ÄÖÜÉÓ]|[äöüéó]{{1,2}}(?=[A-Za-z])"
    rf"|(?<!{_LETTER})[€£§°\u2013\u2014](?!{_LETTER})|\xa0(?!{_LETTER})|\u2019(?=s\b|[A-Z])"
)
_WORD = re.compile(rb"[A-Za-z\x80-\xff]{1,30}")


class BadEncoding(ValueError):
    """A file whose text is not known. The message says what to do."""


def decode(content: bytes, encoding: str = "") -> str:
    """Return the text of a file. `encoding`, one of `ENCODINGS`, is for a file that is not Unicode."""
    is_utf_16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = content.decode("utf-16" if is_utf_16 else "utf-8-sig")
    except UnicodeDecodeError:
        text = "" if is_utf_16 or b"\0" in content else _decode_bytes(content, encoding)
    if "\0" in text:
        raise BadEncoding(f"The file is not text. {_REMEDY}.")
    if content and not text:
        raise BadEncoding(f"The file is not text in UTF-8. {_REMEDY}.")
    return text


def _decode_bytes(content: bytes, encoding: str) -> str:
    text = content.decode(encoding or "cp1252", errors="replace")
    # One character for each byte, so that the position is that in the file.
    checked = text if encoding else _SURE.sub(lambda sure: "a" * len(sure[0]), text)
    if not (doubt := re.search("\ufffd" if encoding else "[^\0-\x7f]", checked)):
        return text
    word = next(each[0] for each in _WORD.finditer(content) if each.end() > doubt.start())
    readings: dict[str, str] = {}
    for name, label in ENCODINGS.items():
        if "\ufffd" not in (reading := word.decode(name, errors="replace")):
            readings.setdefault(reading, label.partition(" (")[0])
    examples = ", ".join(f"“{reading}” in {label}" for reading, label in readings.items())
    raise BadEncoding(
        f"The file is not text in UTF-8, and can be read in several ways: {examples}."
        f" {_REMEDY}, or choose its encoding."
    )
