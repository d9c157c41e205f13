"""A stub for SGLang's compiled kernels. Any name can be imported from any submodule, but none can be called."""

import sys
from importlib.machinery import ModuleSpec

__path__: list[str] = []


def __getattr__(name: str):
    # SGLang has its own substitute for `scalar_type`.
    if name.startswith("__") or name == "scalar_type":
        raise AttributeError(name)

    def kernel(*args, **kwargs):
        raise NotImplementedError(f"sgl_kernel.{name}")

    return kernel


class _Submodules:
    def find_spec(self, name: str, *_) -> ModuleSpec | None:
        is_ours = name.startswith("sgl_kernel.") and name != "sgl_kernel.scalar_type"
        return ModuleSpec(name, self, is_package=True) if is_ours else None

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module) -> None:
        module.__getattr__ = __getattr__


sys.meta_path.append(_Submodules())
