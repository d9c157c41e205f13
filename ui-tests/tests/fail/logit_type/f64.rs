//! Logits are not `f64`.

use cluster_topk::sampling::{Draw, sample};

fn main() {
    let (logits, mut token) = ([0.5f64, 1.5], [0]);
    let _sampling = sample(&logits, 2, Draw { seed: 1, position: 0 }, &mut token);
}
