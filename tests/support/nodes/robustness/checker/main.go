// Checks with porcupine that a history of reads and writes, read from standard input, is linearizable.
//
// Each key is a register. A write names the value that it replaces. A backup saves the value, and a restore brings the
// saved one back. The only argument is the file for a picture of a history that is not linearizable.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type event struct {
	Client   int
	Kind     string
	Key      string
	Value    string
	Previous string
	Call     int64
	Return   int64
}

type register struct {
	value, saved string
}

var model = porcupine.Model{
	Init: func() any { return register{value: "initial"} },
	Step: func(state, input, _ any) (bool, any) {
		current, operation := state.(register), input.(event)
		switch operation.Kind {
		case "read":
			return current.value == operation.Value, current
		case "write":
			return current.value == operation.Previous, register{operation.Value, current.saved}
		case "backup":
			return true, register{current.value, current.value}
		case "restore":
			return true, register{current.saved, current.saved}
		}
		return false, current
	},
	DescribeOperation: func(input, _ any) string {
		operation := input.(event)
		return fmt.Sprintf("%s %s %s", operation.Kind, operation.Key, operation.Value)
	},
}

func main() {
	var events []event
	if err := json.NewDecoder(os.Stdin).Decode(&events); err != nil {
		log.Fatal(err)
	}
	histories := map[string][]porcupine.Operation{}
	for _, e := range events {
		histories[e.Key] = append(histories[e.Key], porcupine.Operation{ClientId: e.Client, Input: e, Call: e.Call, Return: e.Return})
	}
	for key, history := range histories {
		result := porcupine.CheckOperationsTimeout(model, history, 5*time.Minute)
		if result == porcupine.Unknown {
			log.Fatalf("The history of %s could not be checked in time", key)
		}
		if result == porcupine.Illegal {
			_, info := porcupine.CheckOperationsVerbose(model, history, 5*time.Minute)
			if err := porcupine.VisualizePath(model, info, os.Args[1]); err != nil {
				log.Print(err)
			}
			log.Fatalf("The history of %s is not linearizable: %s", key, os.Args[1])
		}
	}
}
