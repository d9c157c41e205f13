//! Tests that the manual's table of options lists exactly the methods that each job has.
//! `python/tests/test_option_table.py` does the same for the Python keywords.

use cluster_topk::Direction::Largest;
use cluster_topk::merging::{Accumulator, Lists, merge};
use cluster_topk::prelude::*;
use cluster_topk::routing::GroupedRouter;
use cluster_topk::sampling::{Draw, filter_logits, log_softmax_topk, sample};
use cluster_topk::sparsity::sparsify;
use cluster_topk::{Mask, NanOrder, Top};
use std::any::{type_name, type_name_of_val};
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../host/src/manual/options.md");

/// What an option gives that a job lacks.
struct Lacking;

/// A method of a type's own goes before that of a trait, so these are called where a job has none.
trait Fallbacks: Sized {
    fn mask<T>(self, _mask: T) -> Lacking {
        Lacking
    }
    fn by_magnitude(self) -> Lacking {
        Lacking
    }
    fn nan_order(self, _nans: NanOrder) -> Lacking {
        Lacking
    }
    fn axis(self, _axis: usize) -> Lacking {
        Lacking
    }
    fn output_pitch(self, _elements: usize) -> Lacking {
        Lacking
    }
}

impl<T> Fallbacks for T {}

/// The methods that any of the jobs has.
macro_rules! methods {
    ($($job:expr),*) => {{
        let results = [$(
            ("mask", type_name_of_val(&$job.mask(Mask::shared(&[0u32])))),
            ("by_magnitude", type_name_of_val(&$job.by_magnitude())),
            ("nan_order", type_name_of_val(&$job.nan_order(NanOrder::Last))),
            ("axis", type_name_of_val(&$job.axis(0))),
            ("output_pitch", type_name_of_val(&$job.output_pitch(1))),
        )*];
        let had = results.into_iter().filter(|&(_, result)| result != type_name::<Lacking>());
        BTreeSet::from_iter(had.map(|(method, _)| method))
    }};
}

fn methods_of(function: &str) -> BTreeSet<&'static str> {
    let keys = &[0f32];
    let out = &mut [0f32];
    let ids = &mut [0i64];
    let router = GroupedRouter { experts: 1, groups: 1, best_groups: 1, k: 1 };
    match function {
        "topk" => methods!(select(Largest, keys, 1).keys(&mut *out)),
        "Top" => methods!(Top::largest(1)),
        "sparsify" => methods!(sparsify(Largest, keys, 1, &mut *out)),
        "topk_packed" => methods!(select(Largest, keys, 1).packed(&mut *out, &mut *ids, &mut [0])),
        "merge" => methods!(merge(Largest, Lists::new(keys, &[0], [1; 3]), 1, &mut *out, &mut *ids)),
        "Accumulator" => methods!(
            Accumulator::new(Largest, [1, 1], &mut *out, &mut *ids),
            Accumulator::new(Largest, [1, 1], &mut *out, &mut *ids).add(keys)
        ),
        "sample" => methods!(sample(keys, 1, Draw { seed: 0, position: 0 }, &mut [0])),
        "filter_logits" => methods!(filter_logits(keys, 1, &mut *out)),
        "log_softmax_topk" => methods!(log_softmax_topk(keys, 1, &mut *out, &mut *ids)),
        "route" => methods!(router.route(keys, 1, &mut [0u32], &mut *out)),
        other => panic!("the table has a column for `{other}`"),
    }
}

#[test]
fn the_table_names_the_methods_of_each_job() {
    let lines =
        PAGE.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let cells = |line: &'static str| {
        Vec::from_iter(line.split_terminator('|').skip(1).map(|cell| cell.trim_matches([' ', '`'])))
    };
    let table = Vec::from_iter(lines.map(cells));
    assert_eq!(table[0].len(), 2 + 10);
    for (column, function) in table[0].iter().enumerate().skip(2) {
        let rows = table[2..].iter().filter(|row| matches!(row[column], "both" | "Rust"));
        assert_eq!(BTreeSet::from_iter(rows.map(|row| row[1])), methods_of(function), "{function}");
    }
}
