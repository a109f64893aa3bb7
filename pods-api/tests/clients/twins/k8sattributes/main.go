// Runs the k8sattributes processor of OpenTelemetry as a collector on a node does.
//
// A request for /NAMESPACE/POD at port 8080 sends a log of that pod through the processor. The answer has the attributes
// that the log has afterwards.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"

	k8s "github.com/open-telemetry/opentelemetry-collector-contrib/processor/k8sattributesprocessor"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/processor"
)

func main() {
	factory := k8s.NewFactory()
	config := factory.CreateDefaultConfig().(*k8s.Config)
	config.Filter.NodeFromEnvVar = "NODE_NAME"
	config.Extract.Metadata = append(config.Extract.Metadata, "k8s.cluster.uid", "k8s.node.uid", "k8s.pod.ip", "container.id")
	for _, from := range []string{"pod", "namespace", "node"} {
		config.Extract.Labels = append(config.Extract.Labels, k8s.FieldExtractConfig{KeyRegex: "stage|app", From: from})
		config.Extract.Annotations = append(config.Extract.Annotations, k8s.FieldExtractConfig{Key: "owner", From: from})
	}
	config.Association = []k8s.PodAssociationConfig{{Sources: []k8s.PodAssociationSourceConfig{
		{From: "resource_attribute", Name: "k8s.namespace.name"},
		{From: "resource_attribute", Name: "k8s.pod.name"},
	}}}

	// The processor changes a log in place.
	discard, err := consumer.NewLogs(func(context.Context, plog.Logs) error { return nil })
	check(err)
	settings := processor.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings()}
	pipeline, err := factory.CreateLogs(context.Background(), settings, config, discard)
	check(err)
	check(pipeline.Start(context.Background(), componenttest.NewNopHost()))

	http.HandleFunc("/{namespace}/{pod}", func(response http.ResponseWriter, request *http.Request) {
		logs := plog.NewLogs()
		attributes := logs.ResourceLogs().AppendEmpty().Resource().Attributes()
		attributes.PutStr("k8s.namespace.name", request.PathValue("namespace"))
		attributes.PutStr("k8s.pod.name", request.PathValue("pod"))
		check(pipeline.ConsumeLogs(request.Context(), logs))
		check(json.NewEncoder(response).Encode(attributes.AsRaw()))
	})
	check(http.ListenAndServe(":8080", nil))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
