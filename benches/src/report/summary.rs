//! Many ratios in a few figures.

/// A ratio, and what it is of.
#[derive(Clone, Copy, Debug)]
pub struct Ratio<T> {
    /// The number.
    pub value: f64,
    /// What was measured.
    pub of: T,
}

/// At least one ratio.
#[derive(Clone, Debug)]
pub struct Summary<T> {
    ratios: Vec<Ratio<T>>,
}

impl<T> Summary<T> {
    /// There is no summary of no ratios.
    pub fn of(ratios: impl IntoIterator<Item = Ratio<T>>) -> Option<Self> {
        let ratios = Vec::from_iter(ratios);
        (!ratios.is_empty()).then_some(Self { ratios })
    }

    /// How many there are.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.ratios.len()
    }

    /// Their geometric mean.
    #[must_use]
    pub fn mean(&self) -> f64 {
        (self.ratios.iter().map(|ratio| ratio.value.ln()).sum::<f64>() / self.count() as f64).exp()
    }

    /// The least; the first of several.
    #[must_use]
    pub fn least(&self) -> &Ratio<T> {
        self.ratios.iter().min_by(|a, b| a.value.total_cmp(&b.value)).expect("there is a ratio")
    }

    /// The greatest; the last of several.
    #[must_use]
    pub fn greatest(&self) -> &Ratio<T> {
        self.ratios.iter().max_by(|a, b| a.value.total_cmp(&b.value)).expect("there is a ratio")
    }

    /// Those below `limit`.
    pub fn below(&self, limit: f64) -> impl Iterator<Item = &Ratio<T>> {
        self.ratios.iter().filter(move |ratio| ratio.value < limit)
    }
}
