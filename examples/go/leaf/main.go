// The leaf is a shard of scatter/gather. It counts the word of a request such as {"word":"the"} in the file in its argument.
package main

import (
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strings"

	"example.com/quorate-examples/internal/quorate"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: leaf FILE")
	}
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	counts := map[string]int{}
	for _, word := range strings.Fields(string(text)) {
		counts[word]++
	}
	address := quorate.Setting("HOST", "127.0.0.1") + ":" + quorate.Setting("PORT", "8081")
	log.Fatal(http.ListenAndServe(address, http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		var query struct{ Word string }
		if err := json.NewDecoder(request.Body).Decode(&query); err != nil {
			http.Error(response, `send JSON such as {"word":"the"}`, http.StatusBadRequest)
			return
		}
		json.NewEncoder(response).Encode(map[string]int{"count": counts[query.Word]})
	})))
}
