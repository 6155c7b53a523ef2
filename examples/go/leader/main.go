// The leader campaigns under the name in its argument in the election "planner", and works only while it leads.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/quorate-examples/internal/quorate"
)

var servers = quorate.Setting("QUORATE_SERVERS", "http://127.0.0.1:7071")

// work is one short step of your code. Send the fencing token with each write.
func work(token uint64) {
	fmt.Println("leading with token", token)
	time.Sleep(500 * time.Millisecond)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: leader NAME")
	}
	candidate := "elections/planner/candidates/" + url.PathEscape(os.Args[1])
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var session *string
	for ctx.Err() == nil {
		var err error
		if session, err = step(candidate, session); err == nil {
			continue
		}
		// An earlier run of this program can hold the name until its session expires.
		var problem *quorate.Problem
		if errors.As(err, &problem) && problem.Outcome == "rejected" && problem.Code != "session_expired" && problem.Code != "candidate_taken" {
			log.Fatal(err)
		}
		session = nil
		time.Sleep(time.Second)
	}
	if session != nil {
		if err := quorate.Call(servers, quorate.Request{Method: "DELETE", Path: "sessions/" + *session}, nil); err != nil {
			log.Print(err)
		}
	}
}

// step campaigns, which also opens or renews the session, and works once if this process leads. It returns the session.
func step(candidate string, session *string) (*string, error) {
	var state struct {
		Session      *string
		Self, Phase  string
		FencingToken uint64 `json:"fencing_token"`
		ValidForMs   int64  `json:"valid_for_ms"`
	}
	sent := time.Now() // The lease counts from before the request.
	body := map[string]any{"session": session, "wait_ms": 1000}
	if err := quorate.Call(servers, quorate.Request{Method: "PUT", Path: candidate, Body: body}, &state); err != nil || state.Self != "leader" {
		return state.Session, err
	}
	// Only the wall clock, which Round(0) selects, continues while the host is suspended.
	elapsed := max(time.Since(sent), time.Since(sent.Round(0)))
	if state.Phase == "leading" && elapsed.Milliseconds() < state.ValidForMs {
		work(state.FencingToken)
		return state.Session, nil
	}
	// The work has stopped, so a successor need not wait.
	body = map[string]any{"session": state.Session, "fencing_token": state.FencingToken}
	return state.Session, quorate.Call(servers, quorate.Request{Method: "POST", Path: candidate + "/resign", Body: body}, nil)
}
