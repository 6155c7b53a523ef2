// Uses the generated clients. The arguments are the URLs of the work queue, leader election and scatter/gather.
package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"reflect"

	"election"
	"queue"
	"scatter"
)

var ctx = context.Background()

func must[T any](value T, response *http.Response, err error) T {
	if err != nil {
		panic(fmt.Sprint(err, response))
	}
	return value
}

func expect(actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		panic(fmt.Sprintf("%v is not %v", actual, expected))
	}
}

func runJob(url string) {
	configuration := queue.NewConfiguration()
	configuration.Servers[0].URL = url
	client := queue.NewAPIClient(configuration)
	configured := must(client.QueuesAPI.ConfigureQueue(ctx, "q").QueueSettings(*queue.NewQueueSettings()).Execute())
	expect(configured.GetMaxBytes(), int64(1<<53))

	resources := map[string]any{"gpu": 1.0, "codec": []any{"av1"}}
	request := queue.EnqueueRequest{Payload: map[string]any{"n": 1.0}, Requires: resources}
	enqueue := client.JobsAPI.Enqueue(ctx, "q").EnqueueRequest(request).IdempotencyKey("k")
	id := must(enqueue.Execute()).Jobs[0].Id
	expect(must(enqueue.Execute()).Jobs[0].Id, id)

	work := queue.LeaseRequest{Worker: "w", Provides: resources}
	lease := must(client.LeasesAPI.Lease(ctx, "q").LeaseRequest(work).Execute()).Leases[0]
	must(client.LeasesAPI.Complete(ctx, lease.LeaseId).Complete(queue.Complete{Result: "done"}).Execute())
	job := must(client.JobsAPI.GetJob(ctx, id).Execute())
	expect([]any{job.State, job.Payload, job.Requires, job.Result}, []any{queue.JOBSTATE_COMPLETED, request.Payload, resources, "done"})
	must(client.QueuesAPI.RedriveQueue(ctx, "q").Execute())
}

func lead(url string) {
	configuration := election.NewConfiguration()
	configuration.Servers[0].URL = url
	campaign := election.NewAPIClient(configuration).CandidatesAPI.Campaign(ctx, "e", "a")
	state := must(campaign.CampaignRequest(*election.NewCampaignRequest()).IdempotencyKey("k").Execute())
	expect(state.GetLeader().Id, "a")
}

func fanOut(url string) {
	configuration := scatter.NewConfiguration()
	configuration.Servers[0].URL = url
	client := scatter.NewAPIClient(configuration)
	shards := []scatter.ShardSpec{*scatter.NewShardSpec("0", []string{url + "/v1/info"})}
	spec := scatter.NewFanoutSpec(scatter.StringAsMerge(scatter.PtrString("first")), shards)
	spec.SetTimeoutMs(60_000)
	spec.Request = scatter.NewRequestSpec()
	spec.Request.SetMethod("GET")
	must(client.FanoutsAPI.Put(ctx, "f").FanoutSpec(*spec).Execute())
	answer := must(client.QueryAPI.Query(ctx, "f").Body("{}").Execute())
	expect(answer.(map[string]any)["result"].(map[string]any)["pattern"], "scatter-gather")
}

func main() {
	runJob(os.Args[1])
	lead(os.Args[2])
	fanOut(os.Args[3])
}
