//! The native part of the Python package `cluster_topk`.
//!
//! | module | subject |
//! | --- | --- |
//! | `topk` | that function and `select`: their arguments, and the request that they become |
//! | `jobs` | sampling, filtering, log-probabilities, routing, merging, and sparse and packed rows |
//! | `xla` | the custom call behind `cluster_topk.jax.top_k` |
//! | `aten` | our selection as torch's own kernel of `topk` |
//! | `masks` | masks from booleans and ids |
//! | `validation` | the numbers in lists: the library's check, and the mode in which they are rounded |
//! | `trial` | the calls of `python -m cluster_topk` |
//! | `tuning` | the table that the engines follow, and the tuner's reports |
//! | `output` | a result, and the memory that the engine writes for it |
//! | `inputs` | the arrays that a call reads beside its keys |
//! | `framework` | the arrays of one call: how they are imported, allocated and copied |
//! | `engine` | the engines that are kept, and how a request gets to one |
//! | `cooperation` | the share of a GPU that a cooperative kernel may occupy |
//! | `counters` | the zeroed counters of divided launches, for each stream and graph |
//! | `graph_capture` | what must live as long as a CUDA graph |
//! | `array`, `dtype` | an imported array, and the type of its elements |
//! | `exchange` | how torch describes an array, and names its stream |
//! | `storage` | whether a tensor's storage holds its elements |
//! | `buffer` | its memory, as the library takes it |
//! | `argument` | numbers, flags and words |
//! | `environment` | variables that are read in every call |
//! | `error` | the library's errors as exceptions |
//! | `messages` | its texts in the words of Python |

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

// Shapes are read in place while no other Python code runs, and the lock of the engines is not to be held
// during a fork.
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
    use crate::xla::{xla_handlers, xla_layout, xla_workspace_bytes};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
