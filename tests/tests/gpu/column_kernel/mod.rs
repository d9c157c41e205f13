//! Tests the column kernel. A rule chooses that kernel, and nothing can force it, so every test asserts that
//! it ran. [`columns`](super::columns) tests the other kernels for such segments.
//!
//! | file | subject |
//! | --- | --- |
//! | `cases` | builds and runs the cases of the other files |
//! | `results` | key types, contracts, outputs and options |
//! | `shapes` | the layouts of segments, and how threads and blocks share them |
//! | `booleans` | masks with one byte per key |
//! | `engine` | workspaces, graphs and the tuner |
//! | `direct` | device buffers for the calls that the runner cannot make |

mod booleans;
mod cases;
mod direct;
mod engine;
mod results;
mod shapes;

pub(crate) use shapes::{every_list_length, random_cases};

use crate::harness::Tests;

pub(crate) fn add(tests: &mut Tests) {
    results::add(tests);
    shapes::add(tests);
    booleans::add(tests);
    engine::add(tests);
}
