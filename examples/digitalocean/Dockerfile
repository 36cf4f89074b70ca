# The image for the chart's cloud.image. Its init container needs cp, and copies /mover into the gateway's pod.
FROM docker.io/library/golang:1.26-bookworm AS build
COPY main.go /src/
RUN CGO_ENABLED=0 go build -trimpath -o /mover/run /src/main.go

FROM docker.io/library/debian:bookworm-slim
COPY --from=build /mover /mover
