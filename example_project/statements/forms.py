"""The upload form."""

from hashlib import sha256

from django import forms
from django.core.files.uploadedfile import UploadedFile
from django.core.validators import FileExtensionValidator

MAX_BYTES = 256 * 1024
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
    """One CSV file; `cleaned_data["text"]` is its text, and `"digest"` the hash of its bytes."""

    file = forms.FileField(
        label="Statement",
        help_text="A CSV file with the columns date, text and amount, in any order.",
        max_length=200,
        validators=[FileExtensionValidator(["csv", "tsv", "txt"], "This is not a CSV file. Save it as one.")],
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
        self.cleaned_data["digest"] = sha256(content).hexdigest()
        try:
            self.cleaned_data["text"] = text = content.decode(encoding)
        except UnicodeDecodeError as error:
            raise forms.ValidationError({"file": problem}) from error
        # PostgreSQL cannot store this character.
        if "\0" in text:
            raise forms.ValidationError({"file": problem})
