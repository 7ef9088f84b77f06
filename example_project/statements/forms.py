"""The upload form."""

from django import forms
from django.core.files.uploadedfile import UploadedFile
from django.core.validators import FileExtensionValidator

MAX_BYTES = 256 * 1024
_NOT_CSV = "This is not a CSV file. Save it as one."
# The first bytes of .xlsx and .ods, of .xls and of a PDF, which may have been renamed.
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"%PDF-")
ENCODINGS = {
    "utf-8-sig": "UTF-8",
    "utf-16": "UTF-16",
    "cp1252": "Windows-1252 (Western European)",
    "cp1250": "Windows-1250 (Central European)",
    "cp1251": "Windows-1251 (Cyrillic)",
    "cp1253": "Windows-1253 (Greek)",
    "cp1254": "Windows-1254 (Turkish)",
    "cp1257": "Windows-1257 (Baltic)",
    "mac_roman": "Mac Roman",
    "cp850": "DOS 850",
}


class UploadForm(forms.Form):
    """One CSV file; `cleaned_data["text"]` is its text, and `"readings"` its text in each encoding."""

    file = forms.FileField(
        label="Statement",
        help_text="A CSV file with the columns date, text and amount, in any order.",
        max_length=200,
        validators=[FileExtensionValidator(["csv", "tsv", "txt"], _NOT_CSV)],
        widget=forms.FileInput(attrs={"accept": ".csv,.tsv,.txt,text/csv"}),
    )
    encoding = forms.ChoiceField(choices=ENCODINGS, required=False)

    def clean_file(self) -> UploadedFile:
        uploaded: UploadedFile = self.cleaned_data["file"]
        if (uploaded.size or 0) > MAX_BYTES:
            raise forms.ValidationError(f"The file is larger than {MAX_BYTES // 1024} KiB.")
        return uploaded

    def clean(self) -> None:
        if self.errors:
            return
        encoding = self.cleaned_data["encoding"] or "utf-8-sig"
        problem = f"The file is not text in {ENCODINGS[encoding]}. Choose its encoding, or save it in UTF-8."
        content = self.cleaned_data["file"].read()
        if content.startswith(_WORKBOOKS):
            raise forms.ValidationError({"file": _NOT_CSV})
        self.cleaned_data["readings"] = {content.decode(each, "replace") for each in ENCODINGS}
        try:
            self.cleaned_data["text"] = text = content.decode(encoding)
        except UnicodeDecodeError as error:
            raise forms.ValidationError({"file": problem}) from error
        # PostgreSQL cannot store this character.
        if "\0" in text:
            raise forms.ValidationError({"file": problem})
