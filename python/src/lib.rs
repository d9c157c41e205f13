//! The native part of the Python package `cluster_topk`.
//!
//! | module | subject |
//! | --- | --- |
//! | `topk` | the function: its arguments, and the request that they become |
//! | `jobs` | sampling, routing and merging |
//! | `framework` | the arrays of one call: how they are imported, allocated and copied |
//! | `engine` | the engines that are kept, and how a request gets to one |
//! | `array`, `dtype` | an imported array, and the type of its elements |
//! | `exchange` | how torch describes an array, and names its stream |
//! | `buffer` | its memory, as the library takes it |
//! | `error` | the library's errors as exceptions |

mod array;
mod buffer;
mod dtype;
mod engine;
mod error;
mod exchange;
mod framework;
mod jobs;
mod topk;

#[pyo3::pymodule]
mod _native {
    #[pymodule_export]
    use crate::jobs::{merge::accumulate, merge::merge, route::route, sample::sample};
    #[pymodule_export]
    use crate::{engine::forget_threads, topk::topk};

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
