//! Proves that each field of a pipeline, a run and an item survives the conversion to protobuf and back.

use super::*;

prop_compose! {
    pub(super) fn stage_info()(
        (pipeline, name) in (name(), name()), (version, run) in (any::<u64>(), 1..u64::MAX),
        (path, emitted, drop_exit_code) in any::<(Vec<u32>, u32, Option<u32>)>(), (edition, forced) in any::<(Option<u32>, bool)>(),
    ) -> Box<StageInfo> {
        let (run, kind) = (RunId(run), StageKind::Filter);
        Box::new(StageInfo { pipeline, version, run, name, kind, path, emitted, drop_exit_code, edition, forced, environment: version })
    }
}

prop_compose! {
    pub(super) fn cache_note()(
        (item, recipe, items, files, file_bytes) in (text(), text(), data(), blobs(), any::<u64>()),
        action in select(vec![CacheAction::Bypass, CacheAction::Store, CacheAction::Reuse, CacheAction::Unpinned]),
    ) -> Box<CacheNote> {
        Box::new(CacheNote { key: CacheKey { item, recipe }, action, items, files, file_bytes })
    }
}

#[test]
fn a_parameter_cannot_have_two_values() {
    let param = |value: &str| pb::Param {
        name: "crf".into(),
        value: value.into(),
    };
    let run = pb::NewRun {
        params: vec![param("23"), param("28")],
        ..Default::default()
    };
    let error = NewRun::from_pb(run).unwrap_err();
    assert!(error.detail.contains("more than once"), "{error}");
}

proptest! {
    #[test]
    fn the_cache(
        (pipeline, queue, item, recipe) in (name(), name(), text(), text()), entry in of(completion()), other_recipe in of(text()),
    ) {
        check_method::<_, pb::CleanPipelineRequest>(Command::CleanPipeline { pipeline: pipeline.clone() });
        check_method::<_, pb::GetCacheEntryRequest>(Query::CacheEntry { pipeline, queue, key: CacheKey { item, recipe } });
        check_method::<_, pb::CacheLookup>(Answer::CacheEntry(Box::new(CacheLookup { evicted: entry.clone(), entry, other_recipe })));
    }

    #[test]
    fn pipelines_and_runs(
        (pipeline, other, word) in (name(), name(), text()),
        (payload, inputs, labels, requires) in (data(), blobs(), labels(), resources()),
        (run, job, lease, created) in (number().prop_map(RunId), job_id(), lease_id(), time()),
        ([first, limit], [a, b, c, d], flag) in any::<([u32; 2], [u64; 4], bool)>(),
        counts in counts(), params in btree_map("[a-z]{1,4}", "[ -~]{0,4}", 0..3), cache in any::<Option<bool>>(),
    ) {
        let (name, key, kind) = (|| pipeline.clone(), Some(word.clone()), StageKind::Reduce);
        let options = StageJob {
            priority: Some(first), max_attempts: Some(limit), concurrency_key: key.clone(), fairness_key: None,
            weight: None, requires, idempotent: flag, timeout_ms: Some(b),
        };
        let stage = Stage {
            from: vec![name()], queue: Some(name()), command: vec![word.to_string()], http: Some("h".into()),
            label: Some("l".into()), values: vec!["v".into()], drop_exit_code: Some(1), shards: Some(2), group: Some(3),
            routes: [(word.to_string(), name())].into(), job: options, emits: flag, publish: !flag, by: flag.then_some(JoinBy::Input),
            shell: Some("s".into()), params: params.clone(), files: vec!["f".into()], cache, image: Some("i".into()),
            bash: Some("b".into()), keep_times: flag,
            resources: flag.then(|| StageResources { cpu: Some("1".into()), memory: Some("2".into()), gpu: Some(3) }),
            stored_files: inputs.iter().map(|file| (file.uri.to_string(), file.clone())).collect(), ..Stage::new(other.clone(), kind)
        };
        let spec = PipelineSpec {
            name: Some(name()), stages: vec![stage], retention_ms: Some(a), free_intermediate_files: flag, edition: Some(first),
            cache_retention_ms: Some(b), cache_max_bytes: Some(c),
        };
        let item = Item { payload, payload_is_json: flag, inputs, labels };
        let items = || vec![item.clone()];
        let environment = flag.then(|| RunEnvironment { scripts: [(word.to_string(), params.clone())].into(), variables: params.clone() });
        let new = NewRun {
            key: key.clone(), items: items(), open: flag, fingerprint: Some(a), key_window_ms: Some(b), traceparent: None,
            params: params.clone(), from: Some(other.clone()), again: !flag, absent_files: item.inputs.first().cloned(),
            environment: environment.clone(), retention_ms: Some(c),
        };
        check_method::<_, pb::PutPipelineRequest>(Command::PutPipeline { pipeline: name(), spec: spec.clone().into() });
        check_method::<_, pb::StartRunRequest>(Command::StartRun { pipeline: name(), run: new.into() });
        check_method::<_, pb::FeedRunRequest>(Command::FeedRun { pipeline: name(), run, first, items: items(), close: flag });
        check_method::<_, pb::ResumeRunRequest>(Command::ResumeRun { pipeline: name(), run, from: Some(other.clone()), key: key.clone(), environment: environment.clone() });
        check_method::<_, pb::EmitRequest>(Command::Emit { lease, session: Some(SessionId(a)), first, items: items() });
        check_method::<_, pb::StartRunResponse>(Reply::Run(run, flag));
        let from = Some(ItemPosition(first, vec![limit, 0]));
        check_method::<_, pb::GetRunRequest>(Query::Run { pipeline: name(), run, revision: Some(a), wait_ms: b });
        check_method::<_, pb::JobItemsRequest>(Query::JobItems { job, from: from.clone(), limit });

        let view = PipelineView { name: name(), version: a, spec, created };
        check_method::<_, pb::ListPipelinesResponse>(Answer::Pipelines(vec![view], Some(name())));
        let absent_files = item.inputs.last().cloned();
        let view = ItemView { stage: name(), path: vec![first, limit], item };
        check_method::<_, pb::ListItemsResponse>(Answer::Items(vec![view], from));
        let stages = vec![StageView {
            name: other, kind, queue: Some(name()), state: StageState::Held, items_in: a, items_out: b, dropped: c, counts,
            skipped: d, dead_jobs: vec![job], per_second: 0.5, eta_ms: Some(a), cached: b, mixed: flag, unpinned: !flag,
            declined: params.clone(), is_declined: flag, mixed_parts: limit,
        }];
        let view = RunView {
            id: run, pipeline: name(), version: a, key, state: RunState::Held, items: first, open: flag, stages, created,
            finished: None, eta_ms: Some(b), revision: c, requested: Some(created), fingerprint: Some(d), params,
            absent_files, environment,
        };
        check_method::<_, pb::ListRunsResponse>(Answer::Runs(vec![view], Some(run)));
    }
}
