//! Pseudo-random numbers from a seed (xorshift).

/// The seed for random requests and faults: `KEYWAY_CHAOS_SEED`, or a fixed one. The output of a failed test shows it.
///
/// # Panics
/// When the variable is not a number.
#[must_use]
#[expect(clippy::print_stderr, reason = "the seed belongs to the failure")]
pub fn chaos_seed() -> u64 {
    let given = std::env::var("KEYWAY_CHAOS_SEED");
    let seed = given.map_or(1, |text| text.parse().expect("KEYWAY_CHAOS_SEED is a number"));
    eprintln!("KEYWAY_CHAOS_SEED={seed}");
    seed
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let mut random = Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        // Similar seeds start with similar numbers.
        for _ in 0..8 {
            random.next();
        }
        random
    }

    /// Returns a number below `end`, which must not be zero.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    /// Returns a random element.
    ///
    /// # Panics
    /// When there is none.
    pub fn pick<'a, T>(&mut self, things: &'a [T]) -> &'a T {
        let place = usize::try_from(self.below(things.len() as u64)).unwrap_or_default();
        things.get(place).unwrap_or_else(|| panic!("nothing to pick from"))
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }
}
