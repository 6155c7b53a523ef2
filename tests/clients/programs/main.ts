// Uses the generated clients. The arguments are the URLs of the work queue, leader election and scatter/gather.
import * as election from "./election";
import * as queue from "./queue";
import * as scatter from "./scatter";

declare const process: { argv: string[] };

function expect(actual: unknown, expected: unknown): void {
  if (JSON.stringify(actual) !== JSON.stringify(expected)) {
    throw new Error(`${JSON.stringify(actual)} is not ${JSON.stringify(expected)}`);
  }
}

async function runJob(basePath: string): Promise<void> {
  const configuration = new queue.Configuration({ basePath });
  const jobs = new queue.JobsApi(configuration);
  const resources = { codec: ["av1"], gpu: 1 };
  const request = { queue: "q", enqueueRequest: { payload: { n: 1 }, requires: resources }, idempotencyKey: "k" };
  const id = (await jobs.enqueue(request)).jobs[0].id;
  expect((await jobs.enqueue(request)).jobs[0].id, id);

  const leases = new queue.LeasesApi(configuration);
  const leased = await leases.lease({ queue: "q", leaseRequest: { worker: "w", provides: resources } });
  await leases.complete({ lease: leased.leases[0].leaseId, complete: { result: "done" } });
  const job = await jobs.getJob({ job: id });
  expect([job.state, job.payload, job.requires, job.result], ["completed", { n: 1 }, resources, "done"]);
}

async function lead(basePath: string): Promise<void> {
  const candidates = new election.CandidatesApi(new election.Configuration({ basePath }));
  const state = await candidates.campaign({ election: "e", id: "a", campaignRequest: {}, idempotencyKey: "k" });
  expect(state.leader?.id, "a");
}

async function fanOut(basePath: string): Promise<void> {
  const configuration = new scatter.Configuration({ basePath });
  const shards = [{ id: "0", replicas: [`${basePath}/v1/info`] }];
  const fanoutSpec: scatter.FanoutSpec = { shards, merge: "first", timeoutMs: 60_000, request: { method: "GET" } };
  await new scatter.FanoutsApi(configuration).put({ fanout: "f", fanoutSpec });
  const answer = await new scatter.QueryApi(configuration).query({ fanout: "f", body: "{}" });
  expect(answer.pattern, "scatter-gather");
}

runJob(process.argv[2])
  .then(() => lead(process.argv[3]))
  .then(() => fanOut(process.argv[4]));
