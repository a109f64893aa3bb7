// Takes the logs that vlagent posts to port 8080, and answers a GET with all of them.
package main

import (
	"bytes"
	"log"
	"net/http"
	"sync"

	"github.com/klauspost/compress/zstd"
)

func main() {
	var lines bytes.Buffer
	// Guards lines between the requests.
	var mutex sync.Mutex
	http.HandleFunc("POST /", func(_ http.ResponseWriter, request *http.Request) {
		body, err := zstd.NewReader(request.Body)
		if err != nil {
			log.Fatal(err)
		}
		defer body.Close()
		mutex.Lock()
		defer mutex.Unlock()
		if _, err := lines.ReadFrom(body); err != nil {
			log.Fatal(err)
		}
	})
	http.HandleFunc("GET /", func(response http.ResponseWriter, _ *http.Request) {
		mutex.Lock()
		defer mutex.Unlock()
		response.Write(lines.Bytes())
	})
	log.Fatal(http.ListenAndServe(":8080", nil))
}
