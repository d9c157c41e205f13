//! The native part of the Python package `cluster_topk`. Paths of Python files in this crate's comments are
//! relative to that package.
//!
//! | module | subject |
//! | --- | --- |
//! | `topk` | `topk`, `select` and `plan` |
//! | `jobs` | sampling, filtering, log-probabilities, routing, merging, and sparse and packed rows |
//! | `xla` | the custom call behind `cluster_topk.jax.top_k` |
//! | `aten` | the kernel that replaces torch's own for `aten::topk` |
//! | `masks` | building packed masks from booleans or token ids |
//! | `validation` | checking the values in list arguments before they are copied to a GPU |
//! | `trial` | the test calls that `python -m cluster_topk` makes |
//! | `tuning` | the active tuning table, and the interface to the Python tuner |
//! | `output` | an output array, and the buffer that the engine writes for it |
//! | `inputs` | the input arrays other than the keys, such as lengths and masks |
//! | `framework` | importing, allocating and copying the arrays of torch, NumPy or CuPy |
//! | `engine` | the cached CPU and GPU engines |
//! | `limits` | the limits on the SMs of a grid kernel and on the width of a cluster |
//! | `counters` | the zeroed device counters for calls with row lengths, for each stream and graph |
//! | `graph_capture` | keeping resources alive as long as a CUDA graph |
//! | `array`, `dtype` | an imported array; the types of its elements |
//! | `exchange` | DLPack's C exchange API, through which torch describes its tensors and its current stream |
//! | `storage` | checking that a tensor's storage still holds its elements |
//! | `buffer` | untyped memory, and borrowing it as an input or output of the library |
//! | `argument` | scalar, boolean and string arguments |
//! | `environment` | environment variables that are read in every call |
//! | `error` | converting the library's errors and panics to Python exceptions |
//! | `messages` | the library's error messages, reworded for Python users |
//!
//! The comments use these terms, in addition to those in the repository's `docs/design.md`:
//!
//! * The *library* is the Rust crate `cluster_topk`. An *engine* is its `Cpu` or `Gpu`, which runs the calls.
//! * A *framework* is the Python package that owns a call's arrays: torch, NumPy or CuPy. An `adapter`
//!   parameter is the Python object that implements `_frameworks/base.py` for that framework.
//! * To *import* an array is to read its address, dtype and layout through DLPack.
//! * A *batch shape* is the shape of an array without the dimension along which a call selects, so an array
//!   of that shape has one element per row.
//! * The *pitch* of an array is the distance in elements from one row to the next.
//! * A *contract* is the set of guarantees that a call requires: its determinism, tie-break and output order.

mod argument;
mod array;
mod aten;
mod buffer;
mod counters;
mod dtype;
mod engine;
mod environment;
mod error;
mod exchange;
mod framework;
mod graph_capture;
mod inputs;
mod jobs;
mod limits;
mod masks;
mod messages;
mod output;
mod storage;
mod topk;
mod trial;
mod tuning;
mod validation;
mod xla;

// The module needs the GIL for two reasons. It reads a tensor's shape in place, which is safe only while no
// other Python code runs. It also holds some locks, such as the CPU engine's, only while it holds the GIL. A
// Python thread holds the GIL when it forks, so the child never inherits one of those locks in the locked
// state.
#[pyo3::pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use crate::aten::{aten_counts, aten_register, aten_unregister};
    #[pymodule_export]
    use crate::engine::{forget_threads, prepare, set_dependent_launches};
    #[pymodule_export]
    use crate::environment::is_switched_on;
    #[pymodule_export]
    use crate::graph_capture::keep_with_graph;
    #[pymodule_export]
    use crate::jobs::{
        filter::filter_logits, merge::accumulate, merge::merge, route::route, sample::sample,
        stack::stack_alike,
    };
    #[pymodule_export]
    use crate::jobs::{log_softmax::log_softmax_topk, pack::topk_packed, sparsify::sparsify};
    #[pymodule_export]
    use crate::limits::{set_cooperative_share, set_max_cluster_width};
    #[pymodule_export]
    use crate::masks::{bytes_of_words, pack_mask, pack_mask_on_gpu, token_mask};
    #[pymodule_export]
    use crate::storage::Storages;
    #[pymodule_export]
    use crate::topk::{plan, prepare_select, select, topk, tuning_status, variants};
    #[pymodule_export]
    use crate::trial::jobs::{trial_of_filter, trial_of_log_softmax, trial_of_router, trial_of_sampler};
    #[pymodule_export]
    use crate::trial::rows::{trial_of_merge, trial_of_pack_mask, trial_of_sparsify};
    #[pymodule_export]
    use crate::trial::{
        describe, falls_back_to_ptx, families, indexer::trial_of_indexer, multiprocessors, selection::trial,
    };
    #[pymodule_export]
    use crate::tuning::{
        Report, Status, follow_table, load_table_or_go_without, set_tuner, table_edition, table_path,
    };
    #[pymodule_export]
    use crate::validation::{call_in_default_float_mode, check_numbers};
    #[pymodule_export]
    use crate::xla::{xla_column_workspace_bytes, xla_handlers, xla_layout, xla_workspace_bytes};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
