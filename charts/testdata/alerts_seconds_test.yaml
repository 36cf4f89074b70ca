# Alerts that wait for seconds, judged each second: they fire after that many and not before.
rule_files: [../sallyport/files/alerts.yaml]
evaluation_interval: 1s
tests:
  - interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="none",instance="a"}'
        values: '0x2'
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14s
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15s
        exp_samples:
          - {labels: '{alertname="SallyportNoHolder"}', value: 1}
