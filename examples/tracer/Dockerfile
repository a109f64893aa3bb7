FROM scratch
COPY tracer /tracer
ENTRYPOINT ["/tracer"]
