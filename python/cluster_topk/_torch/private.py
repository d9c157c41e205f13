"""Lists every private torch name that the package uses, why it is needed, and what happens if it is missing.

`tests/test_torch_private.py` fails if another module uses a private name, and reports each name that the installed
torch lacks. The native module uses two more: see `native_topk_kernels` in `src/aten/stable_abi.rs`.
"""

from importlib import import_module
from operator import attrgetter
from typing import Any

from .._helpers.versions import require


class Private:
    """A private torch name, which is imported on demand.

    `since` is the first version of torch that has the name, where "2.0" means 2.0 or earlier. `path` has the form
    `module:attribute.attribute`.
    """

    def __init__(self, since: str, path: str) -> None:
        self.since = since
        self.module, _, self.attributes = path.partition(":")
        # The last attribute, for use with `getattr` if it belongs to instances or if its value changes.
        self.name = self.attributes.rpartition(".")[2]

    def get(self) -> Any:
        """Returns the object. If it is missing, the error names the cause: an old torch, or else the missing name."""
        try:
            return attrgetter(self.attributes)(import_module(self.module))
        except (AttributeError, ImportError) as error:
            require(import_module("torch"), "a call with tensors")
            raise ImportError(f"cannot import name '{self.name}' from '{self.module}'") from error

    def or_else(self, default: Any) -> Any:
        """Returns the object, or `default` if this version of torch lacks it."""
        try:
            return self.get()
        except (ImportError, RuntimeError):
            return default


# Required by every call with tensors. These detect what must intercept a call: a `torch.func` transform or one of its
# wrapper tensors, a dispatch mode, pre-dispatch tracing, forward-mode AD or autograd.
TRANSFORMS_ACTIVE = Private("2.0", "torch._C:_are_functorch_transforms_active")
IS_WRAPPED = Private("2.0", "torch._C._functorch:is_functorch_wrapped_tensor")
DISPATCH_MODES = Private("2.0", "torch._C:_len_torch_dispatch_stack")
FUNCTION_MODES = Private("2.0", "torch._C:_len_torch_function_stack")
IS_KEY_INCLUDED = Private("2.0", "torch._C:_dispatch_tls_is_dispatch_key_included")
FORWARD_LEVEL = Private("2.0", "torch.autograd.forward_ad:_current_level")
IS_KEY_EXCLUDED = Private("2.0", "torch._C:_dispatch_tls_is_dispatch_key_excluded")
# Also required by every call. These inspect a storage without triggering subclasses or function modes. `EXTENSION` is
# the path of the shared library through which the native module finds torch's C interface.
EXTENSION = Private("2.0", "torch._C:__file__")
HAS_STORAGE = Private("2.0", "torch._C:_has_storage")
UNOBSERVED = Private("2.0", "torch._C:DisableTorchFunction")
# These detect whether activation checkpointing may run a call twice. Every call requires the first two. Without
# `SAVED_TENSOR_HOOKS`, any call outside inference mode is assumed to be checkpointed.
IS_FORWARD_MODE_ENABLED = Private("2.0", "torch._C:_is_fwd_grad_enabled")
GRAPH_TASK = Private("2.0", "torch._C:_current_graph_task_id")
SAVED_TENSOR_HOOKS = Private("2.8", "torch._C._autograd:_top_saved_tensors_default_hooks")

# The next five are required by the gradient and operator paths. These two assert conditions on symbolic values.
CHECK = Private("2.1", "torch:_check")
CHECK_VALUE = Private("2.1", "torch:_check_value")
# The softmax backward pass as a single kernel, and a view that does not share its base's version counter.
SOFTMAX_BACKWARD = Private("2.0", "torch:_softmax_backward_data")
UNSAFE_VIEW = Private("2.0", "torch:ops.aten._unsafe_view")
# Detects the batched gradients of `is_grads_batched`, which cannot be written into a plain tensor.
IS_BATCHED_GRADIENT = Private("2.5", "torch._C._functorch:is_legacy_batchedtensor")

# Required by the operators: an operator's schema, the library for registering its other kernels, redispatch below
# autograd, and the active dispatch modes. `patch()` also uses `SCHEMA` to check the signature of `topk`.
SCHEMA = Private("2.0", "torch:ops.aten.topk.default._schema")
LIBRARY = Private("2.4", "torch._library.custom_ops:CustomOpDef._lib")
BELOW_AUTOGRAD = Private("2.0", "torch._C:_AutoDispatchBelowAutograd")
MODE_STACK = Private("2.0", "torch.utils._python_dispatch:_get_current_dispatch_mode_stack")
# Required by `vmap` of `sample`. These list the active transforms, hide a call from some of them, and detect whether a
# tensor is batched by a given `vmap`.
TRANSFORMS = Private("2.3", "torch._functorch.pyfunctorch:retrieve_all_functorch_interpreters")
EXCLUDING_KEYS = Private("2.1", "torch._C:_ExcludeDispatchKeyGuard")
UNWRAP_BATCHED = Private("2.0", "torch._C._functorch:_unwrap_batched")
# Needed only by the `vmap` rules on torch 2.5.
ADD_BATCH_DIM = Private("2.0", "torch._C._functorch:_add_batch_dim")

# `torch.export.save` rejects a program that returns one of our named tuples unless the class is registered.
# `NAMED_CLASSES` holds the classes that are already registered.
REGISTER_NAMED_TUPLE = Private("2.4", "torch.utils._pytree:_register_namedtuple")
NAMED_CLASSES = Private("2.1", "torch.utils._pytree:SUPPORTED_SERIALIZED_TYPES")

# The next four are required by `torch.compile`, and `ASSERT` also by calls with a `DTensor`. `CONSTANT_MARK` is the
# attribute that `assume_constant_result` sets. We set it directly, because that decorator imports Dynamo.
CONSTANT_MARK = Private("2.0", "torch:compiler.assume_constant_result._dynamo_marked_constant")
ASSERT = Private("2.0", "torch:_assert_async")
SPECIALIZES_FLOATS = Private("2.4", "torch._dynamo.config:specialize_float")
INDUCTOR_CONFIG = Private("2.0", "torch._inductor:config")
# A dictionary of library versions that is part of the compile cache's key. Without it, we use the key's public tag.
CACHE_VERSIONS = Private("2.9", "torch._inductor:config.unsafe_marked_cacheable_functions")
# Runs a function inside Dynamo at compile time. Without it, a `numpy.uint64` raises torch's own obscure error.
AT_COMPILE_TIME = Private("2.0", "torch._dynamo.comptime:comptime")

# Required by calls with a `DTensor`. `sharded/strided.py` explains why the public API is not enough.
SPEC = Private("2.5", "torch.distributed.tensor:DTensor._spec")
STRIDED_SHARD = Private("2.5", "torch.distributed.tensor.placement_types:_StridedShard")
REDISTRIBUTE_LOCAL = Private("2.5", "torch.distributed.tensor._redistribute:redistribute_local_tensor")
# If this flag is missing, a strided shard encodes a shard order, as it always does in older versions.
GIVES_ORDER = Private("2.11", "torch.distributed.tensor._dtensor_spec:DTensorSpec.use_strided_shard_as_shard_order")
# If this is missing, mesh axes that shard the same dimension do so in mesh order, as they always do in older versions.
SHARD_ORDER = Private("2.10", "torch.distributed.tensor._dtensor_spec:DTensorSpec.shard_order")
# The result of an asynchronous collective. If this name is missing, a call with such a tensor raises.
PENDING_RESULT = Private("2.1", "torch.distributed._functional_collectives:AsyncCollectiveTensor")

# A faster `torch.jit.is_tracing`. A version of torch without `jit.trace` does not need it.
IS_TRACING = Private("2.0", "torch._C:_is_tracing")
# Fast allocation on the current device. Without these, results come from `new_empty`, which takes twice as long.
EMPTY_ON_CPU = Private("2.3", "torch._C:_dynamo.guards._empty_strided_cpu")
EMPTY_ON_GPU = Private("2.3", "torch._C:_dynamo.guards._empty_strided_cuda")
CURRENT_GPU = Private("2.0", "torch._C:_cuda_getDevice")
# Without these, Inductor's generated code calls the regular operators instead of the faster `operators/lean.py`.
DECOMPOSITIONS = Private("2.0", "torch._inductor.decomposition:decompositions")
CACHED_DECOMPOSITIONS = Private("2.0", "torch._inductor.decomposition:fast_random_decomps")
MAKE_FALLBACK = Private("2.0", "torch._inductor.lowering:make_fallback")
CPP_WRAPPER = Private("2.0", "torch._inductor:config.cpp_wrapper")
STORES_CUBIN = Private("2.1", "torch._inductor:config.triton.store_cubin")
IS_AHEAD_OF_TIME = Private("2.2", "torch._inductor.virtualized:V.aot_compilation")
# The dispatch modes of selective activation checkpointing, whose `policy_fn` and `storage` we use. Without them, a
# policy must name `select` explicitly.
FIRST_PASS = Private("2.2", "torch.utils.checkpoint:_CachingTorchDispatchMode")
SECOND_PASS = Private("2.2", "torch.utils.checkpoint:_CachedTorchDispatchMode")
# The policy that the compiler uses for a non-selective checkpoint. Without it, such a checkpoint makes extra copies.
PLAIN_POLICY = Private("2.12", "torch._higher_order_ops.wrap:_always_prefer_recompute")

# Importing this module may replace the `topk` kernel, so `patch()` must import it first. Older versions have no such
# kernel.
NEWER_KERNELS = Private("2.12", "torch._native:__name__")
# Required by `patch()` under `CLUSTER_TOPK_CHECK`, to override a kernel with a Python kernel and to undo that.
NATIVE_LIBRARY = Private("2.0", "torch.library:Library.m")
DESTROY_LIBRARY = Private("2.2", "torch.library:Library._destroy")
WITHOUT_DYNAMO = Private("2.1", "torch:_disable_dynamo")
