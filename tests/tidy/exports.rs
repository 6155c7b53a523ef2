//! Proves that the exported types that can gain fields or variants are `non_exhaustive`.

#[test]
fn exported_types_of_the_work_queue_can_grow() {
    let lib = concat!(
        include_str!("../../work-queue/src/lib.rs"),
        include_str!("../../work-queue/src/topics.rs"),
    );
    let exported: Vec<&str> = lib
        .split(|letter: char| !letter.is_alphanumeric())
        .collect();
    let lines: Vec<&str> = concat!(
        include_str!("../../work-queue/src/machine/types/job.rs"),
        include_str!("../../work-queue/src/machine/types/view.rs"),
        include_str!("../../core/src/net/tls/files.rs"),
    )
    .lines()
    .collect();
    let mut exhaustive = Vec::new();
    for pair in lines.windows(2) {
        if let ["pub", "struct" | "enum", name, "{"] = pair[1].split(' ').collect::<Vec<_>>()[..]
            && exported.contains(&name)
            && pair[0] != "#[non_exhaustive]"
        {
            exhaustive.push(name);
        }
    }
    // Users write references to their files as literals.
    assert_eq!(exhaustive, ["Blob"]);
}
