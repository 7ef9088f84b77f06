"""The upload form."""

from django import forms
from django.core.files.uploadedfile import UploadedFile

from example_project.statements.decoding import ENCODINGS, BadEncoding, decode

MAX_BYTES = 256 * 1024


class UploadForm(forms.Form):
    """One CSV file; `cleaned_data["text"]` is its text."""

    file = forms.FileField(
        label="Statement",
        help_text="A CSV file with the columns date, text and amount, in any order.",
        max_length=200,
        widget=forms.FileInput(attrs={"accept": ".csv,text/csv"}),
    )
    encoding = forms.ChoiceField(
        help_text="Only for a file that is not in UTF-8.",
        choices=[("", "Unknown"), *ENCODINGS.items()],
        required=False,
    )

    def clean_file(self) -> UploadedFile:
        uploaded: UploadedFile = self.cleaned_data["file"]
        if (uploaded.size or 0) > MAX_BYTES:
            raise forms.ValidationError(f"The file is larger than {MAX_BYTES // 1024} KiB.")
        return uploaded

    def clean(self) -> None:
        if self.errors:
            return
        try:
            self.cleaned_data["text"] = decode(
                self.cleaned_data["file"].read(), self.cleaned_data["encoding"]
            )
        except BadEncoding as error:
            self.add_error("file", str(error))
