import java.util.List;
import java.util.Map;

/** Uses the generated clients. The arguments are the URLs of the work queue, leader election and scatter/gather. */
public class Main {
    public static void main(String[] urls) throws Exception {
        runJob(urls[0]);
        lead(urls[1]);
        fanOut(urls[2]);
    }

    static void expect(Object actual, Object expected) {
        if (!expected.equals(actual)) {
            throw new AssertionError(actual + " is not " + expected);
        }
    }

    static void runJob(String url) throws Exception {
        var client = new queue.ApiClient();
        client.updateBaseUri(url);
        var configured = new queue.api.QueuesApi(client).configureQueue("q", new queue.model.QueueSettings(), null, null);
        expect(configured.getMaxBytes(), 1L << 53);

        var jobs = new queue.api.JobsApi(client);
        Map<String, Object> resources = Map.of("gpu", 1, "codec", List.of("av1"));
        var request = new queue.model.EnqueueRequest().payload(Map.of("n", 1)).requires(resources);
        var id = jobs.enqueue("q", request, "k", null).getJobs().get(0).getId();
        expect(jobs.enqueue("q", request, "k", null).getJobs().get(0).getId(), id);

        var leases = new queue.api.LeasesApi(client);
        var work = new queue.model.LeaseRequest().worker("w").provides(resources);
        var lease = leases.lease("q", work, null, null).getLeases().get(0);
        leases.complete(lease.getLeaseId(), null, null, new queue.model.Complete().result("done"));
        var job = jobs.getJob(id, null);
        expect(
            List.of(job.getState(), job.getPayload(), job.getRequires(), job.getResult()),
            List.of(queue.model.JobState.COMPLETED, request.getPayload(), resources, "done"));
    }

    static void lead(String url) throws Exception {
        var client = new election.ApiClient();
        client.updateBaseUri(url);
        var state = new election.api.CandidatesApi(client).campaign("e", "a", new election.model.CampaignRequest(), "k");
        expect(state.getLeader().getId(), "a");
    }

    static void fanOut(String url) throws Exception {
        var client = new scatter.ApiClient();
        client.updateBaseUri(url);
        var spec = new scatter.model.FanoutSpec()
            .addShardsItem(new scatter.model.ShardSpec().id("0").addReplicasItem(url + "/v1/info"))
            .merge(new scatter.model.Merge("first"))
            .timeoutMs(60_000L)
            .request(new scatter.model.RequestSpec().method("GET"));
        new scatter.api.FanoutsApi(client).put("f", spec);
        var answer = (Map<?, ?>) new scatter.api.QueryApi(client).query("f", null, null, null, null, null, Map.of());
        expect(((Map<?, ?>) answer.get("result")).get("pattern"), "scatter-gather");
    }
}
