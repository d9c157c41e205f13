"""A model package with only Llama, which keeps SGLang from importing its hundreds of other models at startup."""

from sglang.srt.models.llama import EntryClass

__all__ = ["EntryClass"]
