//! Compares the changes between two checkpoints with those of a model.

use super::*;

fn load(pool: &Arc<Pool>, saved: &[SavedRun]) -> Vec<Run> {
    let segment = |(info, bytes): &(SegmentInfo, Arc<Vec<u8>>)| {
        let mut loader = SegmentLoader::new(pool);
        loader.write(bytes).unwrap();
        Arc::new(loader.finish(info).unwrap())
    };
    let run = |(groups, keys, segments): &SavedRun| Run {
        segments: segments.iter().map(segment).collect(),
        groups: groups.clone(),
        keys: *keys,
    };
    saved.iter().map(run).collect()
}

#[test]
fn the_changes_between_two_checkpoints_turn_one_into_the_other() {
    for seed in 0..8 {
        let folder = tempfile::tempdir().unwrap();
        let pool = pool(1 << 20, folder.path(), false);
        let mut random = Random(seed, 0);
        let mut model = Model::default();
        let mut old = Task::new(&pool, 0..GROUPS, &[]);
        let mut reached = Vec::new();
        let mut copy = BTreeMap::new();

        for _ in 0..12 {
            for _ in 0..random.below(200) {
                old.step(&mut model, random.below(300), &mut random);
            }
            let (saved, _) = old.save();

            let mut new = Task::new(&pool, 0..GROUPS, &[]);
            new.state.stored.follow(Some(Followed::new(load(&pool, &reached), load(&pool, &saved), 0..GROUPS)));
            for group in 0..GROUPS {
                let out = &mut (&mut new.state.stored, KeyGroup::new(group));
                let mut last = None;

                while let changes @ [.., _] = &new.values.followed_changes(out, last.as_deref()).unwrap()[..] {
                    for Changed { key, before, after } in changes {
                        let Value::Int(number) = key[0] else { panic!("{key:?}") };
                        assert_ne!(before, after);
                        assert_eq!(copy.remove(&number), *before, "seed {seed}");
                        assert_eq!(new.values.followed(out, key).unwrap(), *after);
                        copy.extend(after.clone().map(|value| (number, value)));
                    }
                    last = changes.last().map(|change| change.key.clone());
                }
            }

            assert_eq!(copy, model.values, "seed {seed}");
            reached = saved;
        }
    }
}
