//! Proves what the cache stores and replays, and that forecasts agree with runs.

use super::project::Project;
use quorate_work_queue::pipelines::{Item, NewRun};
use quorate_work_queue::queues::Name;

fn one_stage(fields: &str) -> String {
    format!("[[stages]]\nname = 'a'\n{fields}")
}

fn one_item() -> NewRun {
    NewRun::new(vec![Item::default()])
}

#[tokio::test]
async fn trees_and_emitted_items_are_replayed_as_forecast_until_a_file_is_missing() {
    let project = Project::new().await;
    let file = one_stage(
        r#"emits = true
        shell = 'for i in 1 2; do mkdir -p output/items/$i/d; cp "$WORK_INPUT" output/items/$i/d/result.json; done'
        [[stages]]
        name = "shard"
        kind = "sharder"
        shards = 2
        from = ["a"]
        [[stages]]
        name = "film"
        kind = "join"
        by = "input"
        from = ["shard"]
        shell = '! grep -q input_root "$WORK_MANIFEST_FILE" && cat input/00000?-d/result.json >output/$WORK_ORIGIN_STEM'
        [[stages]]
        name = "all"
        kind = "reduce"
        from = ["film"]
        shell = 'mkdir output/items; cat $(find input -type f | sort) >output/items/all'"#,
    );
    let mut new = NewRun::default();
    for name in ["x", "y", "z"] {
        new.items.push(project.input(name, name).await);
    }
    new.items[0]
        .labels
        .push((Item::INPUT_ROOT.into(), "in".into()));
    let first = project.run("p", &file, new.clone()).await;
    assert_eq!(first.results, ["items/all=xxyyzz"]);
    assert_eq!(first.forecast[2].reasons["follows a job that runs"], 2);
    assert!(first.forecast[0].is_exact && !first.forecast[1].is_exact);

    new.items[0].labels.pop();
    new.items[1].inputs[0].sha256 = "".into();
    for (step, cached) in [[3, 3, 2], [3, 3, 1], [3, 3, 0]].into_iter().enumerate() {
        match step {
            1 => std::fs::remove_file(project.bench.path("blobs").join(&*first.files[0].uri))
                .unwrap(),
            2 => new.from = Some(Name::new("all").unwrap()),
            _ => {}
        }
        let again = project.run("p", &file, new.clone()).await;
        assert_eq!(again.results, first.results);
        assert_eq!(again.cached, cached);
        assert_eq!(
            Vec::from_iter(again.forecast.iter().map(|it| it.cached)),
            cached
        );
    }
}

#[tokio::test]
async fn a_large_record_has_the_items_of_a_failed_attempt_and_lists_of_files() {
    let project = Project::new().await;
    let file = one_stage(
        r#"emits = true
        shell = '''printf '%070000d\n' 1 >>emit
        [ -e @/failed ] || { touch @/failed; sleep 0.3; exit 1; }
        mkdir -p output/items/i/d; for i in $(seq 17); do echo $i >output/items/i/d/$i; done'''"#,
    );
    let first = project.run("p", &file, one_item()).await;
    assert_eq!((first.results.len(), &*first.results[2]), (19, "d/1=1"));
    let again = project.run("p", &file, one_item()).await;
    assert_eq!((again.results, again.cached), (first.results, vec![1]));
}

#[tokio::test]
async fn a_checkpoint_is_used_and_stored_only_under_its_own_key() {
    for (edit, result) in [(":", "o=old"), ("cp @/new @/step.sh", "o=new")] {
        let project = Project::new().await;
        project.write("new", "cp checkpoint/o output || echo new >output/o");
        let script =
            format!("cp checkpoint/o output || {{ echo old >checkpoint/o; {edit}; exit 1; }}");
        let dir = project.bench.dir.path().to_str().unwrap();
        project.write("step.sh", &script.replace('@', dir));
        let file = one_stage("command = ['sh', 'step.sh']");
        for cached in [0, 1] {
            let ran = project.run("p", &file, one_item()).await;
            assert_eq!((&*ran.results[0], ran.cached[0]), (result, cached));
        }
    }
}

#[tokio::test]
async fn a_checkpoint_for_another_content_of_an_input_is_ignored() {
    let project = Project::new().await;
    let mut new = one_item();
    new.items[0].inputs = vec![project.blobs.put("film", "old".into()).await.unwrap()];
    new.items[0].inputs[0].sha256 = "".into();
    let file = one_stage(
        r#"shell = '''[ -e checkpoint/film ] || cp input/film checkpoint
        printf new >@/blobs/film; grep -q new input/film; cp checkpoint/film output'''"#,
    );
    assert_eq!(project.run("p", &file, new).await.results, ["film=new"]);
}

#[tokio::test]
async fn nothing_is_stored_if_a_job_changes_its_script_or_a_declared_file() {
    let project = Project::new().await;
    project.write("logo", "1");
    let file = one_stage("files = ['logo']\ncommand = ['sh', '-e', 'step.sh']");
    for change in [
        &format!("echo >>{:?}", project.bench.path("step.sh")),
        "chmod +w $f; printf 2 >$f",
        "touch $f.index",
    ] {
        for _ in 0..2 {
            project.write(
                "step.sh",
                &format!("f=$WORK_FILES_DIR/logo; [ ! -x $f ]; cp $f* output; {change}\n"),
            );
            let ran = project
                .run("p", &file, NewRun::new(vec![Item::default(); 2]))
                .await;
            assert_eq!(ran.results, ["logo=1"; 2]);
            assert_eq!(ran.cached, [0], "{change}");
        }
    }
}

#[tokio::test]
async fn a_stored_pipeline_without_an_edition_finds_a_copy_of_a_relative_script_and_emits_no_byte_order_marks()
 {
    let mut project = Project::new().await;
    project.has_edition = false;
    let script = "printf '\u{feff}a\\r\\n\u{feff}\u{feff}b' >>emit; echo >>\"$0\"\n";
    project.write("scripts/a.sh", script);
    let file = "[[stages]]\nname = 'a'\ncommand = ['sh', 'scripts/a.sh']";
    assert_eq!(project.run("p", file, one_item()).await.results, ["a", "b"]);
    assert_eq!(
        std::fs::read_to_string(project.bench.path("scripts/a.sh")).unwrap(),
        script
    );
}
