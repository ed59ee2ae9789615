// This file measures a control plane on three nodes of Quorate and on three of etcd, and prints a
// table. It asserts no speed. The loads without Kubernetes are in server/etcd-tests/bench.
//
// Each round has new clusters, and the order alternates. A figure is the median of the rounds, and
// a ratio the median of the rounds' ratios.

package systems

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate/etcd-tests/cluster"
)

const (
	rounds = 3
	// smallPods is the number of pods of a small Kubernetes.
	smallPods = 50
	// openCreates is the number of calls that wait for the API server at any time.
	openCreates = 16
	warmUp      = time.Second
	measured    = 4 * time.Second
)

// figures has the results of all rounds, first for Quorate and then for etcd.
type figures [2][]float64

func TestKubernetesIsMeasuredOnQuorateAndEtcd(t *testing.T) {
	names := []string{"Quorate", "etcd"}
	starts := []func(cluster.T, cluster.Options) *cluster.Cluster{cluster.Subject, cluster.Etcd}

	var memory, creates figures
	for round := range rounds {
		for _, side := range []int{round % 2, 1 - round%2} {
			passed := t.Run(names[side], func(t *testing.T) {
				megabytes, rate := measure(t, starts[side](t, cluster.Options{Nodes: 3}))
				t.Logf("%.0f MB, %.0f calls/s", megabytes, rate)
				memory[side] = append(memory[side], megabytes)
				creates[side] = append(creates[side], rate)
			})
			if !passed {
				return
			}
		}
	}

	fmt.Println("\n| Kubernetes | Quorate | etcd 3.7 | ratio | target |\n|---|--:|--:|--:|--:|")
	creates.print(fmt.Sprintf("create of 2 KB through the API server, %d open, calls/s", openCreates),
		1.2, creates.ratio() >= 1.2)
	memory.print(fmt.Sprintf("resident memory of a node under a control plane with %d pods, MB", smallPods),
		1, memory.ratio() <= 1)
	fmt.Println()
}

// measure returns the memory of a node under a small Kubernetes, and then the rate of creates.
func measure(t *testing.T, store *cluster.Cluster) (megabytes, rate float64) {
	k := newControlPlane(t, store)
	k.scale(smallPods)
	for _, node := range store.Nodes {
		megabytes += residentMegabytes(t, node.Pid()) / float64(len(store.Nodes))
	}

	// The controllers would watch the new objects, with the same cores as the API server.
	k.stopControllers()
	client := k.httpClient()
	k.createSecrets(client, warmUp)
	return megabytes, k.createSecrets(client, measured)
}

func residentMegabytes(t *testing.T, pid int) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	cluster.Check(t, err)

	_, rest, _ := strings.Cut(string(status), "VmRSS:")
	var kibibytes float64
	_, err = fmt.Sscan(rest, &kibibytes)
	cluster.Check(t, err)
	return kibibytes * 1024 / 1e6
}

// httpClient returns a client that trusts the API server's certificate.
func (k *controlPlane) httpClient() *http.Client {
	certificates, err := os.ReadFile(filepath.Join(k.home, "apiserver.crt"))
	cluster.Check(k.t, err)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(certificates)

	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trusted}, ForceAttemptHTTP2: true}
	k.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: cluster.Deadline}
}

// createSecrets creates secrets for some time, and returns their number per second.
func (k *controlPlane) createSecrets(client *http.Client, duration time.Duration) float64 {
	var created atomic.Int64
	var workers sync.WaitGroup
	failures := make([]error, openCreates)

	start := time.Now()
	for worker := range openCreates {
		workers.Go(func() {
			for failures[worker] == nil && time.Since(start) < duration {
				failures[worker] = k.createSecret(client)
				created.Add(1)
			}
		})
	}
	workers.Wait()

	cluster.Check(k.t, errors.Join(failures...))
	return float64(created.Load()) / time.Since(start).Seconds()
}

var secret = `{"metadata": {"generateName": "secret-"}, "stringData": {"a": "` + strings.Repeat("x", 2000) + `"}}`

func (k *controlPlane) createSecret(client *http.Client) error {
	url := "https://" + k.address + "/api/v1/namespaces/default/secrets"
	request, err := http.NewRequest(http.MethodPost, url, strings.NewReader(secret))
	if err != nil {
		return err
	}
	request.Header.Set("Authorization", "Bearer test")
	request.Header.Set("Content-Type", "application/json")

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusCreated {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

func (f figures) ratio() float64 {
	var ratios []float64
	for round := range f[0] {
		ratios = append(ratios, f[0][round]/f[1][round])
	}
	return median(ratios)
}

func (f figures) print(name string, target float64, isMet bool) {
	verdict := ""
	if !isMet {
		verdict = " **missed**"
	}
	fmt.Printf("| %s | %.0f | %.0f | %.2fx | %gx%s |\n", name, median(f[0]), median(f[1]), f.ratio(), target, verdict)
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
