"""Given a package of its own, SGLang does not import its hundreds of other models when it starts."""

from sglang.srt.models.llama import EntryClass

__all__ = ["EntryClass"]
