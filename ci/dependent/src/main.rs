//! Uses the library as a user would: its public API, a payload type of its own, its error type behind `?`.

use cluster_topk::prelude::*;
use std::assert_matches;
use std::error::Error;

/// What travels with a score.
#[derive(Clone, Copy, Debug, Default, PartialEq, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
struct Candidate {
    document: u32,
    page: u16,
    shard: u16,
}

fn main() -> Result<(), Box<dyn Error>> {
    let scores = [0.3f32, 0.8, 0.5, 0.9, 0.1, 0.9];
    let candidates: Vec<Candidate> =
        (0..6).map(|document| Candidate { document, page: 1, shard: 7 }).collect();
    let (mut best, mut theirs) = ([0.0; 4], [Candidate::default(); 4]);

    let env = Env::best_available();
    let request = max_pairs(Segments::rows(&scores, 2, 3), &candidates, 2, &mut best, &mut theirs);
    println!("{}", request.plan(&env)?);
    request.run(&env)?;
    assert_eq!(best, [0.8, 0.5, 0.9, 0.9]);
    assert_eq!(theirs.map(|candidate| candidate.document), [1, 2, 3, 5]);

    let too_short = max_keys(&scores, 3, &mut best[..2]).run(&env);
    assert_matches!(too_short, Err(cluster_topk::Error::BufferTooShort { required: 3, given: 2, .. }));

    // Long enough to be shared between threads, where there are several.
    let long: Vec<u32> = (0..1 << 20).map(|i: u32| i.wrapping_mul(0x9E37_79B9)).collect();
    let mut sorted = long.clone();
    sorted.sort_unstable_by(|a, b| b.cmp(a));
    for k in [100, 300_000] {
        let mut best = vec![0; k];
        max_keys(&long, k, &mut best).run(&Env::cpu())?;
        assert!(best == sorted[..k], "k = {k}");
    }
    if !cfg!(feature = "rayon") {
        assert_eq!(Env::cpu().engine().threads(), 1);
    }

    // The device code is looked for before the driver.
    #[cfg(feature = "gpu")]
    {
        let gpu = cluster_topk::Gpu::new(0);
        assert!(!matches!(gpu, Err(cluster_topk::Error::DeviceCodeMissing { .. })), "{gpu:?}");
    }
    #[cfg(not(feature = "gpu"))]
    {
        let plan = max_keys(&scores, 1, &mut best).plan(&env)?.to_string();
        assert!(plan.contains("this build has no feature `gpu`"), "{plan}");
    }
    println!("the dependent crate works");
    Ok(())
}
