openapi: 3.1.0
info:
  title: Streams over HTTP and JSON
  version: "1"
  description: |
    Streams of records with optimistic and pessimistic concurrency control. A batch may say which number its first record
    must get (match_seq_num), and a fencing token says who may write at all. Every call is one attempt: the server repeats
    nothing. A 503 for a write reports in `outcome` whether it may have happened. Without that field, assume that it may have.
    It can still happen after a read, so repeat an append only with the same match_seq_num.

    Repeated fields, unknown fields in the body of a POST or PUT, and text that is not UTF-8 are refused with 400. Other unknown
    input is ignored and listed in the response header Nova-Ignored, unless it is a misplaced or misspelled name of this API,
    which is refused too. A server without auth and TLS answers 403 to a Host that it does not trust.
security:
  - bearer: []
  - {}
paths:
  /livez:
    get:
      operationId: live
      summary: Succeeds as long as the process serves HTTP.
      security: []
      responses:
        "200": {$ref: "#/components/responses/Healthy"}
        "403": {$ref: "#/components/responses/Problem"}
  /readyz:
    get:
      operationId: ready
      summary: Succeeds while the node can use its log and is not shutting down.
      description: It needs no token. With auth, only a token that may read every namespace is shown the reason of a 503.
      responses:
        "200": {$ref: "#/components/responses/Healthy"}
        "403": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1:
    get:
      operationId: listStreams
      summary: The streams that the caller may read.
      responses:
        "200": {$ref: "#/components/responses/Streams"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1/{namespace}:
    parameters:
      - {$ref: "#/components/parameters/namespace"}
    get:
      operationId: listStreamsOfNamespace
      summary: The streams of a namespace.
      responses:
        "200": {$ref: "#/components/responses/Streams"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1/{namespace}/{stream}:
    parameters:
      - {$ref: "#/components/parameters/namespace"}
      - {$ref: "#/components/parameters/stream"}
    put:
      operationId: createStream
      summary: Creates a stream.
      requestBody:
        required: false
        content:
          application/json:
            schema: {$ref: "#/components/schemas/StreamConfig"}
      responses:
        "201":
          description: The stream was created.
          content:
            application/json:
              schema:
                type: object
                required: [addr]
                properties:
                  addr: {type: string, examples: ["nova://demo/events"]}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "409": {$ref: "#/components/responses/Problem"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    get:
      operationId: describeStream
      summary: A stream's configuration and current state.
      responses:
        "200":
          description: The stream.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Description"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    delete:
      operationId: deleteStream
      summary: Removes a stream and all its records.
      responses:
        "204": {description: The stream was deleted.}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1/{namespace}/{stream}/records:
    parameters:
      - {$ref: "#/components/parameters/namespace"}
      - {$ref: "#/components/parameters/stream"}
    post:
      operationId: appendRecords
      summary: Appends one batch atomically.
      parameters:
        - {$ref: "#/components/parameters/format"}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Batch"}
      responses:
        "200":
          description: The position of the batch.
          content:
            application/json:
              schema:
                type: object
                required: [start, end, tail]
                properties:
                  start: {$ref: "#/components/schemas/Position"}
                  end: {$ref: "#/components/schemas/Position"}
                  tail: {$ref: "#/components/schemas/Position"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "412": {$ref: "#/components/responses/Mismatch"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "429": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    get:
      operationId: readRecords
      summary: Reads records in order.
      description: |
        With `Accept: text/event-stream` it goes on with records as they come, one event for each. The event's id is the number
        of the next record, so that Last-Event-ID resumes there. Without events and without `wait`, a read that is not ended by count
        or bytes ends at a tail that was proved after it began: every append that had been answered by then is in it.
        A read goes on at `next`. One from a `timestamp` that gave no records is asked for again with that timestamp: what comes at `next`
        may be older.

        An event stream that begins at the tail first sends an id without data. A comment line is sent every 15 seconds. An error
        after the start is an event named `problem`, followed by a deprecated copy named `error`. With Last-Event-ID, 429 and 503
        are sent that way too, under status 200, so that EventSource keeps reconnecting.

        A read fails with `history_changed` if the stream loses a record that it has sent. To get that check between requests,
        pass `previous_timestamp`, or `checked` for an event stream.
      parameters:
        - {name: seq_num, in: query, schema: {type: integer, minimum: 0}, description: Start at this record; default 0.}
        - {name: tail_offset, in: query, schema: {type: integer, minimum: 0}, description: Start this many records before the tail.}
        - {name: timestamp, in: query, schema: {type: integer, minimum: 0}, description: Start at the first record at or after this time.}
        - {name: count, in: query, schema: {type: integer, minimum: 0}, description: Maximum number of records; 0 is no limit. At most 1000 in one JSON response.}
        - {name: bytes, in: query, schema: {type: integer, minimum: 0}, description: Maximum bytes of records; at most 1 MiB. One record always fits. Not for events.}
        - {name: clamp, in: query, schema: {type: boolean}, description: "A start out of range is the first record that is kept, or the tail."}
        - {name: wait, in: query, schema: {type: integer, minimum: 0}, description: Seconds to wait for a first record; more than 45 counts as 45. Not for events.}
        - {name: previous_timestamp, in: query, schema: {type: integer, minimum: 0}, description: "With seq_num, the time that the record before must have: the timestamp of `next`."}
        - {name: checked, in: query, schema: {type: boolean}, description: "For events. An id is `number-time`, which a reconnect checks, and a `heartbeat` event is sent every few seconds while the log responds and has no record."}
        - {name: Last-Event-ID, in: header, schema: {type: string, pattern: "^[0-9]+(-[0-9]+)?$"}, description: Where an event stream resumes.}
        - {$ref: "#/components/parameters/format"}
      responses:
        "200":
          description: Records.
          content:
            application/json:
              schema:
                type: object
                required: [records, next]
                properties:
                  records: {type: array, items: {$ref: "#/components/schemas/SequencedRecord"}}
                  next: {$ref: "#/components/schemas/Position"}
            text/event-stream:
              schema: {type: string}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "409": {$ref: "#/components/responses/Problem"}
        "416": {$ref: "#/components/responses/OutOfRange"}
        "429": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    delete:
      operationId: trimRecords
      summary: Removes the records before a sequence number, in whole frames.
      parameters:
        - {name: before, in: query, required: true, schema: {type: integer, minimum: 0}, description: The first record that is kept.}
      responses:
        "200":
          description: The oldest remaining record.
          content:
            application/json:
              schema:
                type: object
                required: [first]
                properties:
                  first: {$ref: "#/components/schemas/Position"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "416": {$ref: "#/components/responses/OutOfRange"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1/{namespace}/{stream}/tail:
    parameters:
      - {$ref: "#/components/parameters/namespace"}
      - {$ref: "#/components/parameters/stream"}
    get:
      operationId: tail
      summary: The number that the next record gets, and the time of the last one.
      responses:
        "200": {$ref: "#/components/responses/Tail"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
  /v1/{namespace}/{stream}/fence:
    parameters:
      - {$ref: "#/components/parameters/namespace"}
      - {$ref: "#/components/parameters/stream"}
    get:
      operationId: fencingToken
      summary: The installed token; empty is none.
      responses:
        "200":
          description: The token.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Token"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    put:
      operationId: fence
      summary: Installs or rotates the token, and returns the tail; every record below it was admitted under the token before.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Token"}
      responses:
        "200": {$ref: "#/components/responses/Tail"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "413": {$ref: "#/components/responses/Problem"}
        "415": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
    delete:
      operationId: clearFence
      summary: Clears the token, and returns the tail.
      responses:
        "200": {$ref: "#/components/responses/Tail"}
        "400": {$ref: "#/components/responses/Problem"}
        "401": {$ref: "#/components/responses/Problem"}
        "403": {$ref: "#/components/responses/Problem"}
        "404": {$ref: "#/components/responses/Problem"}
        "500": {$ref: "#/components/responses/Problem"}
        "503": {$ref: "#/components/responses/Problem"}
components:
  securitySchemes:
    bearer: {type: http, scheme: bearer}
  parameters:
    namespace: {name: namespace, in: path, required: true, schema: {type: string, pattern: "^[A-Za-z0-9_-]{1,64}$"}}
    stream: {name: stream, in: path, required: true, schema: {type: string, pattern: "^[A-Za-z0-9_-]{1,64}$"}}
    format:
      name: format
      in: query
      description: The encoding of the field body. A read returns body_base64 for a body that has no such form. The field value of a header is always base64.
      schema: {type: string, enum: [base64, text, json], default: base64}
  responses:
    Healthy:
      description: The probe succeeded.
      content:
        application/json:
          schema:
            type: object
            required: [status]
            properties:
              status: {const: ok}
    Streams:
      description: Streams.
      content:
        application/json:
          schema:
            type: object
            required: [streams]
            properties:
              streams: {type: array, items: {$ref: "#/components/schemas/Stream"}}
    Tail:
      description: The tail.
      content:
        application/json:
          schema:
            type: object
            required: [tail]
            properties:
              tail: {$ref: "#/components/schemas/Position"}
    Problem:
      description: The request was rejected or failed.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Problem"}
    Mismatch:
      description: The tail does not match (code seq_num_mismatch, with tail), or the token does not (code fencing_token_mismatch, with fencing_token). Nothing was appended.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Problem"}
    OutOfRange:
      description: There is no such record; first and tail give the valid range.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Problem"}
  schemas:
    Position:
      type: object
      required: [seq_num, timestamp]
      properties:
        seq_num: {type: integer, minimum: 0}
        timestamp: {type: integer, description: Milliseconds of Unix time.}
    Header:
      type: object
      additionalProperties: false
      description: An append gives at most one of value and value_text; what is missing is empty. A read returns name and value.
      properties:
        name: {type: string}
        value: {type: string, contentEncoding: base64}
        value_text: {type: string, writeOnly: true}
    Record:
      type: object
      additionalProperties: false
      description: It has at most one of body_text, body_base64 and body. Without any, the body is empty.
      properties:
        headers: {type: array, items: {$ref: "#/components/schemas/Header"}}
        body_text: {type: string, description: Stored as UTF-8.}
        body_base64: {type: string, contentEncoding: base64}
        body: {description: Base64 unless the parameter format says otherwise.}
    SequencedRecord:
      type: object
      required: [seq_num, timestamp]
      properties:
        seq_num: {type: integer, minimum: 0}
        timestamp: {type: integer}
        headers: {type: array, items: {$ref: "#/components/schemas/Header"}}
        body: {description: Encoded according to format.}
        body_base64: {type: string, contentEncoding: base64}
    Batch:
      type: object
      additionalProperties: false
      required: [records]
      properties:
        records: {type: array, minItems: 1, maxItems: 1000, items: {$ref: "#/components/schemas/Record"}}
        match_seq_num: {type: integer, minimum: 0, description: The number that the first record must get.}
        fencing_token: {type: string, maxLength: 36, description: The writer's token; at most 36 bytes.}
    Token:
      type: object
      additionalProperties: false
      required: [fencing_token]
      properties:
        fencing_token: {type: string, maxLength: 36, description: At most 36 bytes; empty is none.}
    Retention:
      type: object
      additionalProperties: false
      properties:
        max_age: {type: string, description: "A duration in ns, us, ms, s, m or h; not negative.", examples: ["72h"]}
        max_bytes: {type: integer, minimum: 0}
        max_records: {type: integer, minimum: 0}
    StreamConfig:
      type: object
      additionalProperties: false
      properties:
        replicas: {type: integer, minimum: 0, maximum: 5, description: "0 means 3 on a cluster of 2.12.1 or later without a storage limit, or else 1."}
        memory: {type: boolean}
        retention: {$ref: "#/components/schemas/Retention"}
    Stream:
      type: object
      required: [addr, created, replicas, memory, bytes]
      properties:
        addr: {type: string}
        created: {type: string, format: date-time}
        replicas: {type: integer}
        memory: {type: boolean}
        retention: {$ref: "#/components/schemas/Retention"}
        bytes: {type: integer}
        unavailable:
          type: boolean
          description: Set in a listing if the stream has no leader in JetStream. All fields but addr may then be zero or out of date. If no server has answered for the stream, created is the time of the listing.
    Description:
      allOf:
        - {$ref: "#/components/schemas/Stream"}
        - type: object
          required: [first, tail, fencing_token, leader]
          properties:
            first: {$ref: "#/components/schemas/Position"}
            tail: {$ref: "#/components/schemas/Position"}
            fencing_token: {type: string}
            leader: {type: string}
    Problem:
      type: object
      required: [code, message]
      properties:
        code: {type: string, enum: [fencing_token_mismatch, seq_num_mismatch, invalid_argument, too_large, unsupported_media_type, method_not_allowed, unauthenticated, permission_denied, not_found, already_exists, out_of_range, history_changed, busy, unavailable, canceled, deadline_exceeded, data_loss, internal]}
        message: {type: string}
        tail: {$ref: "#/components/schemas/Position"}
        first: {$ref: "#/components/schemas/Position"}
        fencing_token: {type: string}
        outcome: {type: string, enum: [nothing_written, unknown]}
        request_id: {type: string, description: "The value of the response header X-Request-Id. A client may choose it."}
