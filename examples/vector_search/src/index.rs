//! An inverted-file index: vectors in lists of similar ones. Every decision in it is a top-k call.

use cluster_topk::Plan;
use cluster_topk::prelude::*;
use ndarray::linalg::{general_mat_mul, general_mat_vec_mul};
use ndarray::{Array2, ArrayView2, ArrayViewMut1, ArrayViewMut2, Axis, ShapeError, s};
use std::error::Error;

/// How often the centroids are computed anew.
pub(crate) const ROUNDS: usize = 5;
/// Stands for a vector where the probed lists hold fewer than `k`.
const NONE: u32 = u32::MAX;

pub(crate) struct Index {
    /// What the vectors of a list have in common: one row per list.
    centroids: Array2<f32>,
    /// The vectors, one list behind the other.
    vectors: Array2<f32>,
    /// The row that each of them had before.
    rows: Vec<u32>,
    /// List `i` is `starts[i]..starts[i + 1]`.
    starts: Vec<usize>,
}

/// Scores for several queries: one segment per query, each with a length of its own.
struct Candidates {
    scores: Vec<f32>,
    rows: Vec<u32>,
    offsets: Vec<usize>,
}

impl Index {
    /// Groups `vectors` by k-means: each goes to the most similar centroid, and each centroid to the middle
    /// of its vectors, several times.
    pub(crate) fn new(
        vectors: &Array2<f32>,
        lists: usize,
        env: &Env,
        after_round: impl Fn(),
    ) -> Result<Self, Box<dyn Error>> {
        // The vectors are in random order, so the first ones are as good a start as any.
        let mut centroids = vectors.slice(s![..lists, ..]).to_owned();
        let mut list_of = Vec::new();
        for _ in 0..ROUNDS {
            list_of = most_similar(vectors, &centroids, env)?;
            centroids.fill(0.0);
            for (vector, &list) in vectors.rows().into_iter().zip(&list_of) {
                let mut centroid = centroids.row_mut(list as usize);
                centroid += &vector;
            }
            for mut centroid in centroids.rows_mut() {
                let length = centroid.dot(&centroid).sqrt();
                // An empty list keeps a centroid of zeros.
                if length > 0.0 {
                    centroid /= length;
                }
            }
            after_round();
        }

        let mut rows: Vec<u32> = (0..vectors.nrows() as u32).collect();
        rows.sort_by_key(|&row| list_of[row as usize]);
        let start = |list| rows.partition_point(|&row| (list_of[row as usize] as usize) < list);
        let starts = (0..=lists).map(start).collect();
        let order: Vec<usize> = rows.iter().map(|&row| row as usize).collect();
        Ok(Self { centroids, vectors: vectors.select(Axis(0), &order), rows, starts })
    }

    /// The `k` most similar vectors of the `probes` lists whose centroids are most similar to the query, for
    /// each query.
    pub(crate) fn search(
        &self,
        queries: ArrayView2<f32>,
        probes: usize,
        k: usize,
        env: &Env,
    ) -> Result<Vec<u32>, Box<dyn Error>> {
        let Candidates { scores, rows, offsets } = self.probe(queries, probes, env)?;
        let (mut best, mut nearest) = (vec![0.0; queries.nrows() * k], vec![0; queries.nrows() * k]);
        max_pairs(Segments::ragged(&scores, &offsets), &rows, k, &mut best, &mut nearest)
            .fill_with(f32::NEG_INFINITY, NONE)
            .run(env)?;
        Ok(nearest)
    }

    /// How `search` selects the neighbours.
    pub(crate) fn plan(
        &self,
        queries: ArrayView2<f32>,
        probes: usize,
        k: usize,
        env: &Env,
    ) -> Result<Plan, Box<dyn Error>> {
        let Candidates { scores, rows, offsets } = self.probe(queries, probes, env)?;
        let (mut best, mut nearest) = (vec![0.0; queries.nrows() * k], vec![0; queries.nrows() * k]);
        Ok(max_pairs(Segments::ragged(&scores, &offsets), &rows, k, &mut best, &mut nearest).plan(env)?)
    }

    /// Compares each query with the vectors of the lists that resemble it most.
    fn probe(
        &self,
        queries: ArrayView2<f32>,
        probes: usize,
        env: &Env,
    ) -> Result<Candidates, Box<dyn Error>> {
        let scores = similarities(queries, self.centroids.view())?;
        let mut lists = vec![0u32; queries.nrows() * probes];
        let of_lists = Segments::rows(&scores, queries.nrows(), self.centroids.nrows());
        max_indices(of_lists, probes, &mut lists).run(env)?;

        // Where the scores of each query begin, and those of each list that it probes.
        let (mut offsets, mut probed, mut end) = (vec![0], Vec::new(), 0);
        for (query, lists) in queries.rows().into_iter().zip(lists.chunks(probes)) {
            for &list in lists {
                let list = self.starts[list as usize]..self.starts[list as usize + 1];
                let scores = end..end + list.len();
                end = scores.end;
                probed.push((list, query, scores));
            }
            offsets.push(end);
        }
        // In the order of the lists: each is read from memory once, for all queries that probe it.
        probed.sort_by_key(|(list, ..)| list.start);
        let (mut scores, mut rows) = (vec![0.0; end], vec![0; end]);
        for (list, query, at) in probed {
            rows[at.clone()].copy_from_slice(&self.rows[list.clone()]);
            let vectors = self.vectors.slice(s![list, ..]);
            general_mat_vec_mul(1.0, &vectors, &query, 0.0, &mut ArrayViewMut1::from(&mut scores[at]));
        }
        Ok(Candidates { scores, rows, offsets })
    }
}

/// The similarity of each query with each vector: one row of scores per query.
pub(crate) fn similarities(
    queries: ArrayView2<f32>,
    vectors: ArrayView2<f32>,
) -> Result<Vec<f32>, ShapeError> {
    let mut scores = vec![0.0; queries.nrows() * vectors.nrows()];
    let mut rows = ArrayViewMut2::from_shape((queries.nrows(), vectors.nrows()), &mut scores)?;
    general_mat_mul(1.0, &queries, &vectors.t(), 0.0, &mut rows);
    Ok(scores)
}

/// The centroid that is most similar to each vector. Some vectors at a time, which bounds the memory for
/// scores.
fn most_similar(
    vectors: &Array2<f32>,
    centroids: &Array2<f32>,
    env: &Env,
) -> Result<Vec<u32>, Box<dyn Error>> {
    let mut most = vec![0; vectors.nrows()];
    for (vectors, most) in vectors.axis_chunks_iter(Axis(0), 10_000).zip(most.chunks_mut(10_000)) {
        let scores = similarities(vectors, centroids.view())?;
        max_indices(Segments::rows(&scores, vectors.nrows(), centroids.nrows()), 1, most).run(env)?;
    }
    Ok(most)
}
