//! A slice does not say whether it holds one number for all rows or one for each.

use cluster_topk::sampling::{Draw, sample};

fn main() {
    let (logits, mut token) = ([0.5f32, 1.5], [0]);
    let _sampling = sample(&logits, 2, Draw { seed: 1, position: 0 }, &mut token).top_p(&[0.9f32]);
}
