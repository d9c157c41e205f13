"""Every private name of torch that the package uses: why, since when torch has it, and what happens without it.

`tests/test_torch_private.py` fails for such a name in another file, and names each one that the installed torch lacks.
The native module has two more, `native_topk_kernels` in `src/aten/stable_abi.rs`. "2.0" stands for older versions, too.
"""

from importlib import import_module
from operator import attrgetter
from typing import Any

from .._helpers.versions import require


class Private:
    """Its `path` is a module and, behind a colon, attributes. Nothing is imported before it is asked for."""

    def __init__(self, since: str, path: str) -> None:
        self.since = since
        self.module, _, self.attributes = path.partition(":")
        # For `getattr`, if it belongs to many objects or its value changes.
        self.name = self.attributes.rpartition(".")[2]

    def get(self) -> Any:
        try:
            return attrgetter(self.attributes)(import_module(self.module))
        except (AttributeError, ImportError) as error:
            require(import_module("torch"), "a call with tensors")
            raise ImportError(f"cannot import name '{self.name}' from '{self.module}'") from error

    def or_else(self, default: Any) -> Any:
        try:
            return self.get()
        except (ImportError, RuntimeError):
            return default


# Without these every call with tensors raises. They tell who must see a call: a transform of `torch.func`, a tensor of
# one, a dispatch mode, a function mode that traces before the dispatcher, forward mode, or autograd.
TRANSFORMS_ACTIVE = Private("2.0", "torch._C:_are_functorch_transforms_active")
IS_WRAPPED = Private("2.0", "torch._C._functorch:is_functorch_wrapped_tensor")
DISPATCH_MODES = Private("2.0", "torch._C:_len_torch_dispatch_stack")
FUNCTION_MODES = Private("2.0", "torch._C:_len_torch_function_stack")
IS_KEY_INCLUDED = Private("2.0", "torch._C:_dispatch_tls_is_dispatch_key_included")
FORWARD_LEVEL = Private("2.0", "torch.autograd.forward_ad:_current_level")
IS_KEY_EXCLUDED = Private("2.0", "torch._C:_dispatch_tls_is_dispatch_key_excluded")
# Likewise. They read a storage unseen by subclasses and function modes. The first's file has torch's C interface.
EXTENSION = Private("2.0", "torch._C:__file__")
HAS_STORAGE = Private("2.0", "torch._C:_has_storage")
UNOBSERVED = Private("2.0", "torch._C:DisableTorchFunction")
# Likewise. They tell whether a checkpoint may run a call twice. Without the last, any call outside inference mode may.
IS_FORWARD_MODE_ENABLED = Private("2.0", "torch._C:_is_fwd_grad_enabled")
GRAPH_TASK = Private("2.0", "torch._C:_current_graph_task_id")
SAVED_TENSOR_HOOKS = Private("2.8", "torch._C._autograd:_top_saved_tensors_default_hooks")

# Without these a call with a gradient or an operator raises. The first two state conditions on a trace's symbols.
CHECK = Private("2.1", "torch:_check")
CHECK_VALUE = Private("2.1", "torch:_check_value")
# The backward pass of a softmax in one launch, and a view whose version is not that of its base.
SOFTMAX_BACKWARD = Private("2.0", "torch:_softmax_backward_data")
UNSAFE_VIEW = Private("2.0", "torch:ops.aten._unsafe_view")
# It tells a gradient of `is_grads_batched`, which cannot be written to a plain tensor.
IS_BATCHED_GRADIENT = Private("2.5", "torch._C._functorch:is_legacy_batchedtensor")

# Without these the operators raise. They give an operator's parameters, the library for its further kernels, a call of
# it below autograd, and the modes that are on. `patch()` checks the schema of `topk` by the first, too.
SCHEMA = Private("2.0", "torch:ops.aten.topk.default._schema")
LIBRARY = Private("2.4", "torch._library.custom_ops:CustomOpDef._lib")
BELOW_AUTOGRAD = Private("2.0", "torch._C:_AutoDispatchBelowAutograd")
MODE_STACK = Private("2.0", "torch.utils._python_dispatch:_get_current_dispatch_mode_stack")
# Without these `vmap` of `sample` raises. They list the active transforms, hide a call from some of them, and tell
# whether a `vmap` maps a tensor.
TRANSFORMS = Private("2.3", "torch._functorch.pyfunctorch:retrieve_all_functorch_interpreters")
EXCLUDING_KEYS = Private("2.1", "torch._C:_ExcludeDispatchKeyGuard")
UNWRAP_BATCHED = Private("2.0", "torch._C._functorch:_unwrap_batched")
# Only torch 2.5 needs this one, too, for its rules of `vmap`.
ADD_BATCH_DIM = Private("2.0", "torch._C._functorch:_add_batch_dim")

# Without the first `torch.export.save` refuses a program that returns one of our named tuples. The second has those
# that can be saved already.
REGISTER_NAMED_TUPLE = Private("2.4", "torch.utils._pytree:_register_namedtuple")
NAMED_CLASSES = Private("2.1", "torch.utils._pytree:SUPPORTED_SERIALIZED_TYPES")

# Without these `torch.compile` fails. The first is the mark of `assume_constant_result`, which would import Dynamo.
# A `DTensor` needs the second, too.
CONSTANT_MARK = Private("2.0", "torch:compiler.assume_constant_result._dynamo_marked_constant")
ASSERT = Private("2.0", "torch:_assert_async")
SPECIALIZES_FLOATS = Private("2.4", "torch._dynamo.config:specialize_float")
INDUCTOR_CONFIG = Private("2.0", "torch._inductor:config")
# Versions of libraries, for the key of the compile cache. Without it they go into the public tag of that key.
CACHE_VERSIONS = Private("2.9", "torch._inductor:config.unsafe_marked_cacheable_functions")
# It runs a function within the compiler. Without it a `numpy.uint64` gets torch's own error, which names no cause.
AT_COMPILE_TIME = Private("2.0", "torch._dynamo.comptime:comptime")

# Without these a `DTensor` raises. `sharded/strided.py` says why nothing public will do.
SPEC = Private("2.5", "torch.distributed.tensor:DTensor._spec")
STRIDED_SHARD = Private("2.5", "torch.distributed.tensor.placement_types:_StridedShard")
REDISTRIBUTE_LOCAL = Private("2.5", "torch.distributed.tensor._redistribute:redistribute_local_tensor")
# Without it a strided shard is taken to give an order, as it always does in older versions.
GIVES_ORDER = Private("2.11", "torch.distributed.tensor._dtensor_spec:DTensorSpec.use_strided_shard_as_shard_order")
# Without it several axes are taken to cut a dimension in their own order, as they always do in older versions.
SHARD_ORDER = Private("2.10", "torch.distributed.tensor._dtensor_spec:DTensorSpec.shard_order")
# The result of a collective that may still run. Without it a call with such a tensor raises.
PENDING_RESULT = Private("2.1", "torch.distributed._functional_collectives:AsyncCollectiveTensor")

# It is faster than `jit.is_tracing`, and is not needed in versions without `jit.trace`.
IS_TRACING = Private("2.0", "torch._C:_is_tracing")
# Without these a result comes from `new_empty`, which takes twice as long. They allocate on the current device.
EMPTY_ON_CPU = Private("2.3", "torch._C:_dynamo.guards._empty_strided_cpu")
EMPTY_ON_GPU = Private("2.3", "torch._C:_dynamo.guards._empty_strided_cuda")
CURRENT_GPU = Private("2.0", "torch._C:_cuda_getDevice")
# Without these Inductor's code calls the operators in place of `lean`, which takes longer.
DECOMPOSITIONS = Private("2.0", "torch._inductor.decomposition:decompositions")
CACHED_DECOMPOSITIONS = Private("2.0", "torch._inductor.decomposition:fast_random_decomps")
MAKE_FALLBACK = Private("2.0", "torch._inductor.lowering:make_fallback")
CPP_WRAPPER = Private("2.0", "torch._inductor:config.cpp_wrapper")
STORES_CUBIN = Private("2.1", "torch._inductor:config.triton.store_cubin")
IS_AHEAD_OF_TIME = Private("2.2", "torch._inductor.virtualized:V.aot_compilation")
# The modes of a selective checkpoint, with their `policy_fn` and `storage`. Without them a policy must name `select`.
FIRST_PASS = Private("2.2", "torch.utils.checkpoint:_CachingTorchDispatchMode")
SECOND_PASS = Private("2.2", "torch.utils.checkpoint:_CachedTorchDispatchMode")
# The policy with which the compiler runs a plain checkpoint. Without it such a checkpoint costs copies.
PLAIN_POLICY = Private("2.12", "torch._higher_order_ops.wrap:_always_prefer_recompute")

# Its import may replace the kernel of `topk`, so `patch()` must come later. Without it there is no such kernel.
NEWER_KERNELS = Private("2.12", "torch._native:__name__")
# Without these `patch()` fails under `CLUSTER_TOPK_CHECK`. They put a kernel in Python before another, and remove it.
NATIVE_LIBRARY = Private("2.0", "torch.library:Library.m")
DESTROY_LIBRARY = Private("2.2", "torch.library:Library._destroy")
WITHOUT_DYNAMO = Private("2.1", "torch:_disable_dynamo")
