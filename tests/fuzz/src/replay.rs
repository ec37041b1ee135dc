//! Runs every fuzz target on its seeds, so that the targets keep working between the runs of the
//! fuzzer.

mod targets;

#[test]
fn every_fuzz_target_passes_its_seeds_and_its_words() {
    for target in &targets::TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "`{}` has no seeds", target.name);
        for (number, seed) in seeds.iter().enumerate() {
            println!("seed {number} of `{}`", target.name);
            (target.run)(seed);
            (target.run)(&seed[..seed.len() / 2]);
        }
        target.words.split(' ').for_each(|word| (target.run)(word.as_bytes()));
    }
}
